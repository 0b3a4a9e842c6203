package follow

import (
	"errors"
	"fmt"
	"time"

	"unkai/internal/base/humanize"
)

// maxScans limits scan.starts, so that a cutover ends although clients keep flushing or connections keep breaking.
const maxScans = 3

var errEndlessScans = errors.New("the scan of the source keeps starting again: " +
	"stop the clients that flush or swap its databases, and check the connection to it")

// listObstacles returns the reasons why a cutover would fail now, even if the source accepted no more writes. Each
// round publishes them, so that the operator learns of them before the application stops. A cutover fails with the
// obstacles that its last round has found.
func (f *Follower) listObstacles() (obstacles []error) {
	add := func(format string, args ...any) { obstacles = append(obstacles, fmt.Errorf(format, args...)) }
	for _, caveat := range f.source.Caveats() {
		add("%s", caveat)
	}
	for _, key := range f.uncopied {
		add("cannot copy %s, such as %v: %w", humanize.Plural(len(f.uncopied), "key"), &key.Key, key.Err)
		break
	}
	if extra := f.found.Extra; extra.Count > 0 {
		add("clients have created %s in Unkai, such as %q: stop them and delete those keys, "+
			"or pass --keep-extra PREFIX", humanize.Plural(extra.Count, "key"), extra.Examples[0])
	}
	if f.found.Evicted > 0 {
		add("the caches of Unkai have evicted %s of the source: raise their --max-bytes, and run the command again",
			humanize.Plural(f.found.Evicted, "key"))
	}
	if f.shortened.key != nil && f.shortened.ttl <= f.estimateCutover() {
		add("%q expires in Unkai before the application can use it: "+
			"raise the --max-ttl of its namespace, and run the command again", f.shortened.key)
	}
	if f.scan.starts > maxScans {
		obstacles = append(obstacles, errEndlessScans)
	}
	return obstacles
}

// estimateCutover returns the duration of a cutover that scans the source. During a cutover, that is its age.
func (f *Follower) estimateCutover() time.Duration {
	if f.isCuttingOver() {
		return time.Since(f.cutoverAt)
	}
	return f.scan.duration + f.cfg.QuietPeriod
}
