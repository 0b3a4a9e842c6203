package resources

import (
	"testing"
	"testing/fstest"
)

const (
	mountV2 = "30 24 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n"
	mountV1 = `40 36 0:36 /pod\134x2d1 /sys/fs/cgroup/memory ro - cgroup cgroup rw,cpu,memory` + "\n"
)

func TestReadCgroupMemoryLimit(t *testing.T) {
	type files = map[string]string
	for _, test := range []struct {
		name, cgroups, mounts string
		files                 files
		want                  int64
	}{
		{"no cgroups", "", "", nil, 0},
		{"v2 container", "0::/\n", mountV2, files{"memory.max": "1000\n", "memory.high": "max\n"}, 1000},
		{"v2 unlimited", "0::/\n", mountV2, files{"memory.max": "max\n"}, 0},
		{"v2 lower ancestor", "0::/a/b\n", mountV2, files{"a/b/memory.max": "900", "a/memory.max": "700", "c/memory.max": "1"}, 700},
		{"v2 memory.high", "0::/a\n", mountV2, files{"a/memory.max": "900", "a/memory.high": "800"}, 800},
		{"v2 outside the namespace", "0::/../a\n", mountV2, files{"memory.max": "900"}, 0},
		{"v1 subtree", `4:cpu,memory:/pod\x2d1/c` + "\n0::/\n", mountV2 + mountV1, files{"memory/c/memory.limit_in_bytes": "600\n"}, 600},
		{"v1 hidden parent", `4:memory:/pod\x2d1`, mountV1, files{
			"memory/memory.limit_in_bytes": "9223372036854771712\n",
			"memory/memory.stat":           "cache 1\nhierarchical_memory_limit 500\nhierarchical_memsw_limit 700\n",
		}, 500},
		{"v1 other subtree", `4:memory:/pod\x2d12`, mountV1, files{"memory/memory.limit_in_bytes": "600\n"}, 0},
		{"v1 unlimited", `4:memory:/pod\x2d1`, mountV1, files{"memory/memory.limit_in_bytes": "9223372036854771712\n"}, 0},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(test.cgroups)}, "proc/self/mountinfo": {Data: []byte(test.mounts)}}
		for name, text := range test.files {
			root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := ReadCgroupMemoryLimit(root); got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}

func FuzzReadCgroupMemoryLimit(f *testing.F) {
	f.Add("0::/a/../b\n", mountV2, "1000")
	f.Add(`4:memory:/pod\x2d1`, mountV1+" - \n", "-1")
	f.Fuzz(func(t *testing.T, cgroups, mounts, limit string) {
		got := ReadCgroupMemoryLimit(fstest.MapFS{
			"proc/self/cgroup": {Data: []byte(cgroups)}, "proc/self/mountinfo": {Data: []byte(mounts)},
			"sys/fs/cgroup/memory.max": {Data: []byte(limit)}, "sys/fs/cgroup/memory/memory.limit_in_bytes": {Data: []byte(limit)},
			"sys/fs/cgroup/memory/memory.stat": {Data: []byte("hierarchical_memory_limit " + limit)},
		})
		if got < 0 || got >= unlimitedMemory {
			t.Errorf("the limit is %d", got)
		}
	})
}
