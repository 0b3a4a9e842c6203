package resources

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/base/mounts"
)

// unlimitedMemory is less than the huge value by which cgroup v1 reports that there is no limit.
const unlimitedMemory = 1 << 60

// ReadCgroupMemoryLimit returns the lowest memory limit in bytes of this process's cgroup and its
// ancestors. root is the root of the file system. It returns 0 if it finds no limit, as on systems
// without cgroups.
func ReadCgroupMemoryLimit(root fs.FS) int64 {
	read := func(name string) string {
		text, err := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
		if err != nil {
			return "" // Most of these files are optional
		}
		return string(text)
	}
	var lowest int64
	for _, name := range listMemoryLimitFiles(read("/proc/self/cgroup"), read("/proc/self/mountinfo")) {
		limit, err := parseMemoryLimit(name, read(name))
		isLimited := err == nil && limit > 0 && limit < unlimitedMemory
		if isLimited && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
	}
	return lowest
}

// statFile is where cgroup v1 reports the lowest limit of a cgroup and its ancestors, including those that a
// container cannot see.
const statFile = "memory.stat"

// parseMemoryLimit parses the content of one of the files of listMemoryLimitFiles. It fails for "max".
func parseMemoryLimit(name, text string) (int64, error) {
	if path.Base(name) == statFile {
		_, text, _ = strings.Cut("\n"+text, "\nhierarchical_memory_limit ")
		text, _, _ = strings.Cut(text, "\n")
	}
	return strconv.ParseInt(strings.TrimSpace(text), 10, 64)
}

// mountPathDecoder decodes the escapes of paths in /proc/self/mountinfo.
var mountPathDecoder = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// listMemoryLimitFiles returns the files that can limit the memory of a process. Its arguments are
// the contents of /proc/self/cgroup and /proc/self/mountinfo; see cgroups(7) and proc(5).
func listMemoryLimitFiles(cgroups, mountTable string) (files []string) {
	var groupV1, groupV2 string
	for line := range strings.SplitSeq(cgroups, "\n") {
		// A line is ID:CONTROLLERS:PATH. That of cgroup v2 has no controllers.
		switch f := strings.SplitN(line, ":", 3); {
		case len(f) < 3:
		case f[1] == "":
			groupV2 = f[2]
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			groupV1 = f[2]
		}
	}
	for line := range strings.SplitSeq(mountTable, "\n") {
		// The fourth and fifth fields are the mounted subtree and the mount point. After the dash come the
		// type, the source and the options of the file system.
		before, after, _ := strings.Cut(line, " - ")
		mount, fileSystem := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(fileSystem) < 3 {
			continue
		}
		group, names := groupV2, []string{"memory.max", "memory.high"}
		if fileSystem[0] == "cgroup" && slices.Contains(strings.Split(fileSystem[2], ","), "memory") {
			group, names = groupV1, []string{"memory.limit_in_bytes", statFile}
		} else if fileSystem[0] != "cgroup2" {
			continue
		}
		// A container's mount often shows only a subtree of the hierarchy. A cgroup whose path starts with /.. lies
		// outside the process's cgroup namespace, so the mount does not show it either.
		subtree, mountPoint := mountPathDecoder.Replace(mount[3]), mountPathDecoder.Replace(mount[4])
		if group == "" || !mounts.IsWithin(group, subtree) || mounts.IsWithin(group, "/..") {
			continue
		}
		for dir := path.Clean("/" + strings.TrimPrefix(group, subtree)); ; dir = path.Dir(dir) {
			for _, name := range names {
				files = append(files, path.Join(mountPoint, dir, name))
			}
			if dir == "/" {
				break
			}
		}
	}
	return files
}

// ReadPhysicalMemory returns the machine's memory in bytes, or 0 if it is unknown. root is the file system's root.
func ReadPhysicalMemory(root fs.FS) int64 {
	text, err := fs.ReadFile(root, "proc/meminfo")
	if err != nil {
		return 0
	}
	var kib int64
	if _, err := fmt.Sscanf(string(text), "MemTotal: %d kB", &kib); err != nil {
		return 0
	}
	return kib << 10
}
