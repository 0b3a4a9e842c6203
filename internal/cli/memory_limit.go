package cli

import "unkai/internal/cli/resources"

// describeMemory returns the memory limit of this process, and the sizes that the operator set. The serve
// and gateway commands use the result to fit their caches and buffers into that limit. Package resources
// leaves the operator's sizes unchanged.
func (a *app) describeMemory(given settingSources) resources.Memory {
	heapLimit, _ := a.env("GOMEMLIMIT")
	return resources.Memory{
		Limit:         a.memoryLimit(),
		Physical:      a.physicalMemory(),
		KeepStoreSize: given["memory"] != "",
		KeepCacheSize: given["cache"] != "",
		KeepHeapLimit: heapLimit != "",
	}
}
