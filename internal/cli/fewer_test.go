package cli

import (
	"strings"
	"testing"

	"unkai/internal/api"
)

// A job that brings nobody anything tells of buckets.
func TestProgressWithoutNewReplicas(t *testing.T) {
	j := &api.Job{Progress: 0.25, Planned: api.MigrationSize{Buckets: 64}, Migrated: api.MigrationSize{Buckets: 16}}
	if got := progress(j); !strings.HasSuffix(got, " 25 %  16 of 64 buckets reduced to fewer replicas") {
		t.Error(got)
	}
	if got := planned(j); got != "64 buckets, no new replica" {
		t.Error(got)
	}
	if got := moved(api.MigrationSize{}); got != "0 replicas, 0 B" {
		t.Error(got)
	}
}
