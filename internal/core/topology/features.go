package topology

import "fmt"

// Features reports which formats and messages all nodes understand. feature_levels.go lists the levels.
type Features struct {
	// RaisedLevel is the feature level, or 0 for FirstFeatureLevel.
	RaisedLevel int `json:"level,omitempty"`
}

// FeatureLevel returns the cluster's feature level.
func (f *Features) FeatureLevel() int { return max(f.RaisedLevel, FirstFeatureLevel) }

// RaiseFeatureLevel sets a feature level that is not below the current one. The caller must ensure that all nodes
// support it.
func (t *Topology) RaiseFeatureLevel(level int) (Topology, error) {
	next := t.cloneNext()
	if level < next.FeatureLevel() {
		return Topology{}, fmt.Errorf("topology: feature level %d is below %d", level, next.FeatureLevel())
	}
	next.RaisedLevel = level
	return next, nil
}

// CheckLevel returns an error if the feature level is below MinFeatureLevel. No process of this release may serve such
// a cluster yet: any change of the topology would raise the level to that minimum (cloneNext), and so end the chance to
// roll back.
func (f *Features) CheckLevel() error {
	if f.FeatureLevel() >= MinFeatureLevel {
		return nil
	}
	return fmt.Errorf("the cluster still has feature level %d of an earlier release: "+
		"if its nodes run the previous release, run 'unkai upgrade finish'; otherwise upgrade them first", f.FeatureLevel())
}
