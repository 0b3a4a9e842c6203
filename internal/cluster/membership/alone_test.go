package membership

import (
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
