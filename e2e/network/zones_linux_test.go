package network

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

var (
	measureZones = flag.Bool("zones", false, "run TestZones, which measures a cluster in three distant zones")
	zonesSample  = flag.Duration("zones-sample", 5*time.Second, "duration of each latency measurement of TestZones")
	zonesCut     = flag.Duration("zones-cut", 5*time.Minute, "duration of the run in which TestZones cuts off a zone")
	zonesJSON    = flag.String("zones-json", "", "also write the results of TestZones to this file as JSON")
)

var (
	regionalDistances    = newZoneDistances(20*time.Millisecond, 60*time.Millisecond, 70*time.Millisecond)
	continentalDistances = newZoneDistances(250*time.Millisecond, 250*time.Millisecond, 250*time.Millisecond)
)

const (
	smallValue = 100
	pageValue  = 4096
	largeValue = 1_000_000
)

// maxSleepers counts the goroutines that call sleepUntil: one per link and one per load.
const maxSleepers = numZones*(numZones-1) + 2

// TestZones is a benchmark of six nodes and three gateways in three distant zones. It prints its
// results and fails if one misses its target. Each part starts its own cluster.
//
//	UNKAI_E2E_BINARY=/path/to/unkai go test ./e2e/network -run 'TestZones/(latency|far)' -zones -v -timeout 30m
func TestZones(t *testing.T) {
	if !*measureZones {
		t.Skip("a benchmark; run it with -zones")
	}
	// A goroutine in sleepUntil can hold its processor for milliseconds, which would delay clients.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU() + maxSleepers))
	var report zonesReport
	t.Run("latency", report.measureLatency)
	t.Run("bytes", report.measureBytes)
	t.Run("far", report.measureFarLinks)
	t.Run("copy", report.measureCopies)
	t.Run("cut", report.measureCut)
	for _, row := range report.rows {
		if row.Missed {
			t.Errorf("missed a target: %s: %s", row.Table, row.Name)
		}
	}
	if *zonesJSON != "" {
		text, err := json.MarshalIndent(report.rows, "", "  ")
		if err == nil {
			err = os.WriteFile(*zonesJSON, append(text, '\n'), 0o644)
		}
		if err != nil {
			t.Error(err)
		}
	}
}

// zonesReport prints tables and keeps their rows.
type zonesReport struct {
	title   string
	columns []string
	rows    []zonesRow
}

type zonesRow struct {
	Table   string    `json:"table"`
	Name    string    `json:"name"`
	Columns []string  `json:"columns"`
	Values  []float64 `json:"values"`
	Limits  []float64 `json:"limits,omitempty"` // The target of each value, as a maximum
	Missed  bool      `json:"missed"`
}

var clientColumns = []string{"node a", "b", "c", "gw a", "b", "c"}

func (r *zonesReport) startTable(title string, columns ...string) {
	r.title, r.columns = title, columns
	fmt.Printf("\n%s\n%-32s", title, "")
	for _, column := range columns {
		fmt.Printf(" %7s", column)
	}
	fmt.Println()
}

// addRow prints a row with a value for each column. limit returns a column's target, and is nil if
// the row has none.
func (r *zonesReport) addRow(name string, value, limit func(column int) float64) {
	row := zonesRow{Table: r.title, Name: name, Columns: r.columns}
	for i := range r.columns {
		row.Values = append(row.Values, value(i))
		if limit != nil {
			row.Limits = append(row.Limits, limit(i))
			row.Missed = row.Missed || row.Values[i] > row.Limits[i]
		}
	}
	r.rows = append(r.rows, row)
	printNumbers(name, row.Values)
	if row.Missed {
		printNumbers("  MISSED; at most", row.Limits)
	} else if limit != nil {
		printNumbers("  met; at most", row.Limits)
	}
}

func printNumbers(name string, values []float64) {
	fmt.Printf("%-32s", name)
	for _, v := range values {
		if v >= 1000 {
			fmt.Printf(" %7.0f", v)
		} else {
			fmt.Printf(" %7.3g", v)
		}
	}
	fmt.Println()
}

func fixedLimit(limit float64) func(int) float64 { return func(int) float64 { return limit } }

// addFailures adds a row of failed requests, whose target is 0.
func (r *zonesReport) addFailures(t *testing.T, name string, results []loadResult) {
	r.addRow(name+", failed", func(i int) float64 { return float64(len(results[i].errs)) }, fixedLimit(0))
	logFirstError(t, name, mergeResults(results))
}

func logFirstError(t *testing.T, name string, result loadResult) {
	if len(result.errs) > 0 {
		t.Logf("%s: first error: %v", name, result.errs[0])
	}
}

// settleTime lets a new namespace or a bulk load reach all nodes before a measurement.
const settleTime = 3 * time.Second

func (r *zonesReport) measureLatency(t *testing.T) {
	c := startZonedCluster(t, regionalDistances)
	supported := map[string]bool{"strong:": true}
	supported["always:"] = c.createNamespace("always:", "--r=1", "--w=1")
	supported["local:"] = c.createNamespace("local:", "--r=1", "--w=1", "--local")
	for zone := range numZones {
		supported["home-*:"] = c.createNamespace("home-"+zoneName(zone)+":", "--home="+zoneName(zone))
	}
	harness.Pause(settleTime)
	for prefix := range supported {
		c.loadKeys(prefix, smallValue)
	}
	harness.Pause(settleTime)
	roundTrips := func(n float64) func(int) float64 {
		return func(i int) float64 { return n * millis(c.distances.nearest(c.clients[i].zone)) }
	}
	get := func(prefix string) zoneRequest { return getRequest(prefix, 1, smallValue) }
	version := func(string) zoneRequest { return func(c *zoneClient, _ int) error { return c.Ping() } }
	set := func(prefix string) zoneRequest { return setRequest(prefix, smallValue) }
	r.startTable("Latency in ms; round trips a-b 20, a-c 60, b-c 70 ms", clientColumns...)
	for _, w := range []struct {
		name, prefix string
		rate         float64 // Per client
		request      func(prefix string) zoneRequest
		p50, p99     func(int) float64
	}{
		{"version (the noise floor)", "strong:", 40, version, nil, nil},
		{"strong get", "strong:", 40, get, roundTrips(1.2), nil},
		{"strong get of 100 keys", "strong:", 8, func(p string) zoneRequest { return getRequest(p, 100, smallValue) }, roundTrips(1.5), nil},
		{"strong set", "strong:", 40, set, nil, nil},
		{"strong set, --home", "home-*:", 40, set, roundTrips(1.2), nil},
		{"always-writable get", "always:", 40, get, nil, nil},
		{"always-writable set", "always:", 40, set, nil, nil},
		{"--local get", "local:", 40, get, nil, fixedLimit(5)},
		{"--local set", "local:", 40, set, nil, fixedLimit(5)},
		{"100 pipelined 4 kB sets", "strong:", 1, func(p string) zoneRequest { return pipelineRequest(p+"page:", pageValue) }, nil, nil},
	} {
		if !supported[w.prefix] {
			fmt.Printf("%-32s not supported by this binary\n", w.name)
			continue
		}
		sendLoad(c.clients, w.rate, time.Second/2, w.request(w.prefix)) // Opens the clients' connections
		results := sendLoad(c.clients, w.rate, *zonesSample, w.request(w.prefix))
		r.addRow(w.name+", p50", func(i int) float64 { return results[i].quantileMillis(0.5) }, w.p50)
		r.addRow(w.name+", p99", func(i int) float64 { return results[i].quantileMillis(0.99) }, w.p99)
		if len(mergeResults(results).errs) > 0 {
			r.addFailures(t, w.name, results)
		}
	}
}

func (r *zonesReport) measureBytes(t *testing.T) {
	const rate, duration = 200, time.Second
	c := startZonedCluster(t, regionalDistances)
	c.loadKeys("strong:", pageValue)
	harness.Pause(2 * settleTime)
	countBytes := func(during func()) (bytes, seconds float64) {
		before, start := c.wan.bytes.Load(), time.Now()
		during()
		return float64(c.wan.bytes.Load() - before), time.Since(start).Seconds()
	}
	idleBytes, idleSeconds := countBytes(func() { harness.Pause(settleTime) })
	r.startTable("IP bytes between zones", clientColumns...)
	var gross, net []float64
	for i := range c.clients {
		var result loadResult
		bytes, seconds := countBytes(func() { result = sendLoad(c.clients[i:i+1], rate, duration, getRequest("strong:", 1, pageValue))[0] })
		if len(result.errs) > 0 {
			t.Fatal(result.errs[0])
		}
		requests := float64(len(result.latencies))
		gross, net = append(gross, bytes/requests), append(net, (bytes-idleBytes*seconds/idleSeconds)/requests)
	}
	r.addRow("per strong get of 4 kB", func(i int) float64 { return net[i] }, fixedLimit(500))
	r.addRow("with idle traffic, at 200 gets/s", func(i int) float64 { return gross[i] }, nil)
}

var consistencyModes = []string{"strong", "always"}

// measureFarLinks starts with large values, while the bulk connections are not open and TCP's
// windows are small.
func (r *zonesReport) measureFarLinks(t *testing.T) {
	c := startZonedCluster(t, continentalDistances)
	c.createNamespace("always:", "--r=1", "--w=1")
	harness.Pause(settleTime)
	r.startTable("Round trips of 250 ms; latency in ms", clientColumns...)
	for _, w := range []struct {
		name string
		size int
		rate float64
	}{{"1 MB", largeValue, 0.5}, {"100 B", smallValue, 10}} {
		for _, mode := range consistencyModes {
			for i, request := range []zoneRequest{setRequest(mode+":", w.size), getRequest(mode+":", 1, w.size)} {
				name := fmt.Sprintf("%s %s of %s", mode, []string{"set", "get"}[i], w.name)
				results := sendLoad(c.clients, w.rate, 4*time.Second, request)
				r.addRow(name+", maximum", func(i int) float64 { return results[i].quantileMillis(1) }, nil)
				r.addFailures(t, name, results)
			}
		}
	}
	for _, m := range c.Members {
		if strings.Contains(m.Output.String(), "no connection to a node") {
			t.Errorf("%s lost a connection", m.Name)
		}
	}
}

func (r *zonesReport) measureCopies(t *testing.T) {
	const batches, concurrentBatches, valueSize = 34, 6, 1000 // 20,400 keys
	var backup, update, attach [2]time.Duration
	for i, distances := range []zoneDistances{{}, regionalDistances} {
		ok := t.Run([]string{"near", "distant"}[i], func(t *testing.T) {
			c := startZonedCluster(t, distances)
			var loaders sync.WaitGroup
			for first := range concurrentBatches {
				loaders.Go(func() {
					for batch := first; batch < batches; batch += concurrentBatches {
						c.loadKeys(fmt.Sprint(batch, ":"), valueSize)
					}
				})
			}
			loaders.Wait()
			harness.Pause(settleTime)
			dir := t.TempDir()
			backup[i], update[i] = c.timeCommand("backup", dir), c.timeCommand("backup", dir)
			added := c.startZonedNode("--join", c.Members[0].Peer, "--attach", "manual")
			added.AwaitServing(t)
			harness.Pause(settleTime)
			attach[i] = c.timeCommand("attach", added.Peer, "--wait")
		})
		if !ok {
			return
		}
	}
	r.startTable("Seconds to copy 20,400 keys of 1 kB; round trips of 0, and 20 to 70 ms", "near", "distant")
	r.addRow("backup", func(i int) float64 { return backup[i].Seconds() }, nil)
	r.addRow("backup with nothing changed", func(i int) float64 { return update[i].Seconds() }, nil)
	r.addRow("attach of a seventh node", func(i int) float64 { return attach[i].Seconds() }, nil)
}

// measureCut cuts off zone a, which leaves the two zones that are farthest apart. Their clients
// send gets, sets and increments in equal numbers. A request is bad if it fails or takes more than
// 300 ms. In five minutes, 0.1% of the requests are those of 0.3 seconds.
func (r *zonesReport) measureCut(t *testing.T) {
	const rate, slow, secondRun = 30, 300 * time.Millisecond, 20 * time.Second
	c := startZonedCluster(t, regionalDistances)
	c.createNamespace("always:", "--r=1", "--w=1")
	harness.Pause(settleTime)
	for _, mode := range consistencyModes {
		c.loadKeys(mode+":", smallValue)
		c.loadKeys(mode+":counter:", 1)
	}
	harness.Pause(settleTime)
	clients := slices.DeleteFunc(slices.Clone(c.clients), func(c *zoneClient) bool { return c.zone == 0 })
	for run, duration := range []time.Duration{*zonesCut, secondRun} {
		var wg sync.WaitGroup
		var mu sync.Mutex
		results, badBySecond, start := make([]loadResult, len(consistencyModes)), map[int]int{}, time.Now()
		for i, mode := range consistencyModes {
			mix := []zoneRequest{getRequest(mode+":", 1, smallValue), setRequest(mode+":", smallValue), incrRequest(mode + ":counter:")}
			wg.Go(func() {
				results[i] = mergeResults(sendLoad(clients, rate, duration, func(c *zoneClient, i int) error {
					sent := time.Now()
					err := mix[i%len(mix)](c, i)
					if err != nil || time.Since(sent) > slow {
						mu.Lock()
						defer mu.Unlock()
						badBySecond[int(sent.Sub(start).Seconds())]++
					}
					return err
				}))
			})
		}
		// The cut ends before the run does, so the run includes the recovery, and the second cut
		// follows within seconds.
		before, after := duration/10, min(duration/3, 10*time.Second)
		harness.Pause(before)
		c.wan.cut[0].Store(true)
		harness.Pause(duration - before - after)
		c.wan.cut[0].Store(false)
		wg.Wait()
		r.startTable(fmt.Sprintf("%s silent cut of zone a, in a run of %v", []string{"First", "Second"}[run], duration), consistencyModes...)
		requests := func(i int) float64 { return float64(len(results[i].latencies) + len(results[i].errs)) }
		late := func(i int) float64 {
			prompt, _ := slices.BinarySearch(results[i].latencies, slow+1)
			return float64(len(results[i].latencies) - prompt)
		}
		bad := func(i int) float64 { return (late(i) + float64(len(results[i].errs))) / requests(i) }
		r.addRow("requests", requests, nil)
		r.addRow("failed", func(i int) float64 { return float64(len(results[i].errs)) }, nil)
		r.addRow("succeeded after 300 ms", late, nil)
		r.addRow("p99 in ms", func(i int) float64 { return results[i].quantileMillis(0.99) }, nil)
		r.addRow("maximum in ms", func(i int) float64 { return results[i].quantileMillis(1) }, nil)
		r.addRow("bad, in % of requests", func(i int) float64 { return 100 * bad(i) }, nil)
		r.addRow("bad, in seconds of requests", func(i int) float64 { return bad(i) * duration.Seconds() }, fixedLimit(0.3))
		t.Logf("cut from %v to %v; bad requests by second: %v", before, duration-after, badBySecond)
		for i, mode := range consistencyModes {
			logFirstError(t, mode, results[i])
		}
	}
}
