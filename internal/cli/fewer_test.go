package cli

import (
	"strings"
	"testing"

	"unkai/internal/api"
)

// A job that copies no data reports its progress in buckets.
func TestProgressWithoutNewReplicas(t *testing.T) {
	j := &api.Job{Progress: 0.25, Planned: api.MigrationSize{Buckets: 64}, Migrated: api.MigrationSize{Buckets: 16}}
	if got := JobProgress(j); !strings.HasSuffix(got, " 25 %  16 of 64 buckets reduced to fewer replicas") {
		t.Error(got)
	}
	if got := formatPlanned(j); got != "64 buckets, no new replica" {
		t.Error(got)
	}
	if got := formatMigrationSize(api.MigrationSize{}); got != "0 replicas, 0 B" {
		t.Error(got)
	}
}
