package retries

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyRepeatedFailuresOfOneSubjectPersist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		errFirst, errLatest := errors.New("first"), errors.New("latest")
		expect := func(step string, want ...error) {
			t.Helper()
			got := tracker.ListPersistent()
			if len(got) != len(want) || len(got) == 1 && !errors.Is(got[0].Err, want[0]) {
				t.Errorf("%s: got %v, want %v", step, got, want)
			}
		}
		tracker.Record(Repair, 1, errFirst)
		tracker.Record(Repair, 2, errFirst)
		time.Sleep(PersistsAfter)
		expect("a single failure")

		tracker.Record(Repair, 2, nil)
		tracker.Record(Repair, 2, errFirst)
		tracker.Record(Repair, 1, context.Canceled)
		expect("a success in between")

		tracker.Record(Repair, 1, errLatest)
		tracker.Record(Repair, 3, nil)
		expect("a repeated failure", errLatest)

		time.Sleep(abandonedAfter)
		expect("no further attempt")
	})
}

func TestScrubFailuresPersistAcrossItsPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		for range 2 {
			tracker.Record(Scrub, 0, errors.New("unreadable"))
			time.Sleep(2 * abandonedAfter)
		}
		if got := tracker.ListPersistent(); len(got) != 1 {
			t.Errorf("got %v", got)
		}
	})
}

func TestDescriptionHidesKeys(t *testing.T) {
	err := fmt.Errorf("key %q: corrupt", `session:"secret"`)
	got := Failure{Handoff, time.Now(), err}.Describe()
	if !strings.HasSuffix(got, `: key "…": corrupt`) {
		t.Errorf("got %q", got)
	}
}
