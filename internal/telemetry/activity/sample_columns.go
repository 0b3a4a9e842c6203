package activity

// The indexes of a Sample's figures. Nodes exchange samples as JSON arrays, so the order must not change.
const (
	SampleReads = iota
	SampleWrites
	SampleFailures
	SampleReadP99
	SampleWriteP99
)
