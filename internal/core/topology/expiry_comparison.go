package topology

// expiryComparisonLevel is the feature level from which a compare-and-swap can notice a touch.
const expiryComparisonLevel = 6

// SupportsExpiryComparison reports whether every node understands unkai.Op.CompareExpiry.
func (t *Topology) SupportsExpiryComparison() bool { return t.FeatureLevel() >= expiryComparisonLevel }
