// Package stat declares statistics. A component adds each of its values to a [Set] in one statement, which also gives
// the value's names:
//
//	out.Add(c.timeouts.Load()).JSON("rounds.timeouts").Stats("unkai_timeouts").Sum("timeouts", stat.Total).
//		Metric("operations_timeout_total", "Operations that timed out at this node's coordinator.")
//
// The metrics, /v1/status, memcached's "stats", Redis's INFO and a gateway's figures for the whole cluster all follow
// from the set. Every name is optional. A released name must not change, so some differ from the terms in the help.
//
// A process builds a new set for each report, so requests update no second copy of the counters.
package stat

import (
	"fmt"
	"math"
	"reflect"
	"strings"
)

// Set holds statistics with their current values. The zero value is empty.
type Set []*Value

// Value is one statistic, or one series of a metric with labels.
type Value struct {
	// Value is a number or a bool. A metric may also have a latency.Snapshot, and the other formats may have text.
	Value any
	// Name is that of the metric, or "". Labels alternates between names and values.
	Name, Help string
	Labels     []string

	path   string
	lines  []lineName
	sumKey string
	rule   Rule
}

type lineName struct{ section, name string }

// Line is one line of "stats" or INFO.
type Line struct{ Name, Value string }

// InfoSection holds the lines of INFO, whose names have the form SECTION/FIELD. A memcached client cannot request it,
// because its name has a space.
const InfoSection = "redis info"

// Add adds a statistic, whose methods then give it names.
func (s *Set) Add(value any) *Value {
	v := &Value{Value: value}
	*s = append(*s, v)
	return v
}

// Metric exports v to Prometheus as unkai_NAME. It is a counter if the name ends with _total.
func (v *Value) Metric(name, help string, labels ...string) *Value {
	v.Name, v.Help, v.Labels = "unkai_"+name, help, labels
	return v
}

// JSON puts v into /v1/status at a path such as "store.items".
func (v *Value) JSON(path string) *Value {
	v.path = path
	return v
}

// Stats adds a line to the reply to plain "stats".
func (v *Value) Stats(name string) *Value { return v.StatsIn("", name) }

// StatsIn adds a line to the reply to "stats SECTION".
func (v *Value) StatsIn(section, name string) *Value {
	v.lines = append(v.lines, lineName{section, name})
	return v
}

// Info adds a field to a section of INFO.
func (v *Value) Info(section, field string) *Value { return v.StatsIn(InfoSection, section+"/"+field) }

// Rule combines the values of the nodes into that of the cluster.
type Rule int

const (
	// Total adds the values.
	Total Rule = iota
	// Highest takes the maximum.
	Highest
	// PerKey counts each key once, and not once for each replica.
	PerKey
	// Capacity is like PerKey, but 0 means no limit.
	Capacity
)

// Sum makes gateways report the lines of v for the whole cluster. Nodes exchange the value under key, also between
// releases.
func (v *Value) Sum(key string, rule Rule) *Value {
	v.sumKey, v.rule = key, rule
	return v
}

// Number returns the value, with 1 for true and 0 for false.
func (v *Value) Number() float64 {
	switch v.Value {
	case true:
		return 1
	case false:
		return 0
	}
	return reflect.ValueOf(v.Value).Convert(reflect.TypeFor[float64]()).Float()
}

// Sections returns the lines of each section.
func (s Set) Sections() map[string][]Line {
	out := map[string][]Line{}
	for _, v := range s {
		value := v.Value
		if _, isFlag := value.(bool); isFlag {
			value = v.Number()
		}
		for _, l := range v.lines {
			out[l.section] = append(out[l.section], Line{l.name, fmt.Sprint(value)})
		}
	}
	return out
}

// Object returns the values that have a JSON path, as nested maps.
func (s Set) Object() map[string]any {
	root := map[string]any{}
	for _, v := range s {
		if v.path != "" {
			insert(root, v.path, v.Value)
		}
	}
	return root
}

func insert(object map[string]any, path string, value any) {
	key, rest, isNested := strings.Cut(path, ".")
	if !isNested {
		object[key] = value
		return
	}
	if object[key] == nil {
		object[key] = map[string]any{}
	}
	insert(object[key].(map[string]any), rest, value)
}

// Terms holds values by the key of [Value.Sum].
type Terms map[string]int64

// Terms returns the values that take part in the cluster's sums.
func (s Set) Terms() Terms {
	out := Terms{}
	for _, v := range s {
		if v.sumKey != "" {
			out[v.sumKey] = int64(v.Number())
		}
	}
	return out
}

// Combine returns the statistics of s that have a sum, with the cluster's values. keysPerCopy is the number of buckets
// divided by the number of bucket replicas on the given nodes: 1/3 if all nodes are given and each bucket has three
// replicas. Keys are spread evenly over the buckets, so multiplying a sum by it counts each key once.
func (s Set) Combine(nodes []Terms, keysPerCopy float64) (out Set) {
	for _, v := range s {
		if v.sumKey != "" {
			sum := *v
			sum.Value = v.combine(nodes, keysPerCopy)
			out = append(out, &sum)
		}
	}
	return out
}

func (v *Value) combine(nodes []Terms, keysPerCopy float64) (sum int64) {
	for _, node := range nodes {
		switch term := node[v.sumKey]; {
		case v.rule == Highest:
			sum = max(sum, term)
		case v.rule == Capacity && term == 0:
			return 0
		default:
			sum += term
		}
	}
	if v.rule == PerKey || v.rule == Capacity {
		return int64(math.Round(float64(sum) * keysPerCopy))
	}
	return sum
}
