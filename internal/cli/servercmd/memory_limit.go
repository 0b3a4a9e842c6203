package servercmd

import (
	"unkai/internal/cli/command"
	"unkai/internal/cli/resources"
)

// describeMemory returns the memory limit of this process, and the sizes that the operator set. The serve
// and gateway commands use the result to fit their caches and buffers into that limit. Package resources
// leaves the operator's sizes unchanged.
func describeMemory(app *command.App, given command.SettingSources) resources.Memory {
	heapLimit, _ := app.Env("GOMEMLIMIT")
	return resources.Memory{
		Limit:         app.MemoryLimit(),
		Physical:      app.PhysicalMemory(),
		KeepStoreSize: given["memory"] != "",
		KeepCacheSize: given["cache"] != "",
		KeepHeapLimit: heapLimit != "",
	}
}
