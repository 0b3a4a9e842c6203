package cli

import "unkai/internal/cli/resources"

// describeMemory returns the memory limit of this process, and the sizes that the operator set.
func (a *app) describeMemory(given settingSources) resources.Memory {
	heapLimit, _ := a.env("GOMEMLIMIT")
	return resources.Memory{
		Limit:         a.memoryLimit(),
		KeepStoreSize: given["memory"] != "",
		KeepCacheSize: given["cache"] != "",
		KeepHeapLimit: heapLimit != "",
	}
}
