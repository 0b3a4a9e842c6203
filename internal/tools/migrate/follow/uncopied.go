package follow

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/internal/tools/migrate/redis"
)

// This file keeps the keys of the source that the cluster cannot hold. Most are too large, so each read of one blocks
// the source for long, and a busy one would be read in every round. Their changes are therefore copied in retries,
// which take a small share of the time.

const (
	// maxUncopied limits the memory for those keys.
	maxUncopied = 200_000
	// maxNameBytes exceeds what a message shows of a name.
	maxNameBytes = 400
	// The pause after a retry is retryPauseFactor times its duration, up to maxRetryPause.
	retryPauseFactor = 100
	maxRetryPause    = time.Minute
)

// keyID identifies a key of the source, whose name can be very long.
type keyID [sha256.Size]byte

func identify(db int, name string) keyID { return sha256.Sum256([]byte(strconv.Itoa(db) + " " + name)) }

// uncopiedKey has at most maxNameBytes of its name.
type uncopiedKey struct {
	redis.Key
	hasChanged bool // Since it was read. The name is then complete
}

// noteUncopied records whether the cluster can hold the current state of a key.
func (f *Follower) noteUncopied(key *redis.Key) error {
	switch {
	case key.Err == nil && len(f.uncopied) > 0:
		delete(f.uncopied, identify(key.Database, key.Name))
	case key.Err != nil && len(f.uncopied) >= maxUncopied:
		return fmt.Errorf("more than %d keys cannot be copied, such as %v: %w", maxUncopied, key, key.Err)
	case key.Err != nil:
		name := strings.Clone(key.Name[:min(len(key.Name), maxNameBytes)])
		f.uncopied[identify(key.Database, key.Name)] = &uncopiedKey{
			Database: key.Database, Name: name, Kind: key.Kind, Err: key.Err,
		}
	}
	return nil
}

// deferUncopied leaves the changes of a database's uncopied keys to retryUncopied, and returns the other names.
func (f *Follower) deferUncopied(db int, names []string) []string {
	if len(f.uncopied) == 0 {
		return names
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		key := f.uncopied[identify(db, name)]
		if key == nil || key.Name != name { // A retry could not read a key whose name was cut at maxNameBytes
			return false
		}
		key.hasChanged = true
		return true
	})
}

// retryUncopied copies the deferred changes if they are due. During a cutover they always are.
func (f *Follower) retryUncopied() (err error) {
	start := time.Now()
	if start.Before(f.retryAt) && !f.isCuttingOver() {
		return nil
	}
	changed := map[int][]string{}
	for _, key := range f.uncopied {
		if key.hasChanged {
			changed[key.Database] = append(changed[key.Database], key.Name)
		}
	}
	for db, names := range changed {
		if err = f.copyKeys(db, names, true /* isTracked */); err != nil {
			break
		}
	}
	err = f.settleAfter(err)
	f.retryAt = time.Now().Add(min(retryPauseFactor*time.Since(start), maxRetryPause))
	return err
}
