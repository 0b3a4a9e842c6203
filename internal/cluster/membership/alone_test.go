package membership

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
)

func TestPauseEndsWithTheDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newTestMember(t, 1)
		for range 3 {
			m.PauseIfAlone(peer.ForeignDial{Address: "10.0.0.2"})
			synctest.Sleep(pausePeriod - time.Second)
			m.Heartbeater.leaveQuarantineIfAlone(t.Context())
			if err := m.CheckServing(); err == nil || !strings.Contains(err.Error(), "10.0.0.2") {
				t.Fatalf("the paused node reports %v", err)
			}
		}
		synctest.Sleep(time.Second)
		m.Heartbeater.leaveQuarantineIfAlone(t.Context())
		if !m.MayServe() || m.checkNotExpected() != nil {
			t.Error("the dials have had a lasting effect")
		}
	})
}

func TestNodeWithMembersIsNotPaused(t *testing.T) {
	m, _ := newTestMember(t, 2)
	m.PauseIfAlone(peer.ForeignDial{Address: "10.0.0.2"})
	if err := m.CheckServing(); err != nil {
		t.Error(err)
	}
}

func TestExpectedFileAppliesUnlessItNamesAnotherAddress(t *testing.T) {
	const evidence = "the node at 10.0.0.2:11212 expects node 2a"
	for text, applies := range map[string]bool{
		evidence + " at one": true,
		evidence + " at two": false,
		evidence:             true, // As 0.9.0 wrote it
		"":                   true,
	} {
		m, _ := newTestMember(t, 1)
		if err := m.cfg.Dir.ExpectedFile().Save([]byte(text + "\n")); err != nil {
			t.Fatal(err)
		}
		if err := m.checkNotExpected(); errors.Is(err, ErrAddressExpected) != applies {
			t.Errorf("%q: got %v", text, err)
		}
	}
}
