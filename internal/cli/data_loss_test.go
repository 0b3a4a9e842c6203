package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// reportDataLoss returns the --http flag of a proxy that adds loss to the status of n.
func reportDataLoss(t *testing.T, n *node.Node, loss *api.DataLoss) string {
	proxy := testenv.NewTransparentProxy(n.HTTPAddr().String())
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/status" {
			proxy.ServeHTTP(w, r)
			return
		}
		status, _, err := clientOf(n).Status(r.Context())
		status.DataLoss = loss
		if err := errors.Join(err, json.NewEncoder(w).Encode(status)); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(s.Close)
	return "--http=" + s.Listener.Addr().String()
}

func TestCommandsAfterDataLoss(t *testing.T) {
	testenv.SkipIfShort(t)
	n, dir := startNode(t), t.TempDir()
	loss := &api.DataLoss{Lost: []int{1, 2, 3, 9}, Suspect: []int{0, 5, 6, 15}}
	damaged := reportDataLoss(t, n, loss)
	runExpecting(t, exitOK, "namespace", "set", "cart:", "--r=1", "--w=1", "--yes", httpFlag(n))
	runExpecting(t, exitOK, "index", "add", "user:", "city", httpFlag(n))

	// After the backup, half of the keys disappear and the others are overwritten.
	var before, after strings.Builder
	var suspect, wantBackup, wantAfterLost, wantAfterSuspect []string
	for i := range 200 {
		key := fmt.Sprint([]string{"cart:", "user:"}[i%2], i)
		at, _, err := clientOf(n).Locate(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		isLost, isSuspect := slices.Contains(loss.Lost, at.Bucket), slices.Contains(loss.Suspect, at.Bucket)
		oldLine, newLine := `{"key":"`+key+`","value":"old"}`, `{"key":"`+key+`","value":"new"}`
		fmt.Fprintf(&before, "set %s 0 0 3\r\nold\r\n", key)
		if isLost || isSuspect {
			wantBackup = append(wantBackup, oldLine)
		}
		if i < 100 {
			fmt.Fprintf(&after, "delete %s\r\n", key)
			if isLost {
				wantAfterLost = append(wantAfterLost, oldLine)
			} else if isSuspect {
				wantAfterSuspect = append(wantAfterSuspect, oldLine)
			}
			continue
		}
		fmt.Fprintf(&after, "set %s 0 0 3\r\nnew\r\n", key)
		wantAfterLost = append(wantAfterLost, newLine)
		if isSuspect {
			suspect = append(suspect, key)
		} else if !isLost {
			wantBackup = append(wantBackup, newLine)
		}
	}
	checkLines := func(want []string, code int, args ...string) {
		t.Helper()
		out, _ := newTestApp().mustRun(t, code, args...)
		if got := slices.Sorted(strings.FieldsSeq(casFields.ReplaceAllString(out, ""))); !slices.Equal(got,
			slices.Sorted(slices.Values(want))) {
			t.Errorf("%v printed %q, want %q", args, got, want)
		}
	}
	sendMemcached(t, n.ClientAddr().String(), before.String()+"mn", "MN")
	runExpecting(t, exitOK, "backup", dir, httpFlag(n))
	exported := filepath.Join(t.TempDir(), "keys.jsonl")
	runExpecting(t, exitOK, "export", "--output", exported, httpFlag(n))
	sendMemcached(t, n.ClientAddr().String(), after.String()+"mn", "MN")

	checkLines(suspect, exitOK, "keys", "--suspect", damaged)
	checkLines(nil, exitOK, "keys", "--suspect", httpFlag(n))
	for range 2 {
		output := runExpecting(t, exitFailed, "backup", dir, "--allow-shrink", damaged)
		checkContains(t, "backup", output, "4 lost buckets (the backup keeps the data of an earlier run): 1-3, 9")
		checkLines(wantBackup, exitFailed, "restore", dir, "--print")
	}
	checkContains(t, "export", runExpecting(t, exitFailed, "export", "--output", exported, damaged), "1-3, 9", ".partial-")
	if text, err := os.ReadFile(exported); err != nil || strings.Count(string(text), "old") != 200 {
		t.Errorf("the earlier export was changed: %v", err)
	}
	stream, _ := newTestApp().mustRun(t, exitFailed, "backup", "-", damaged)
	checkContains(t, "late backup", runExpecting(t, exitFailed, "restore", writeTempFile(t, stream), "--lost-buckets", damaged), "(keys may be missing): 1-3, 9")

	runExpecting(t, exitOK, "index", "remove", "user:", "city", "--yes", httpFlag(n))
	runExpecting(t, exitUsage, "restore", dir, "--lost-buckets", "--overwrite", damaged)
	checkContains(t, "no loss", runExpecting(t, exitFailed, "restore", dir, "--lost-buckets", httpFlag(n)), "no lost or suspect buckets")
	checkContains(t, "other cluster", runExpecting(t, exitFailed, "restore", dir, "--lost-buckets", reportDataLoss(t, startNode(t), loss)), "another cluster")
	checkContains(t, "nothing lost", runExpecting(t, exitFailed, "restore", dir, "--lost-buckets", reportDataLoss(t, n, &api.DataLoss{Suspect: loss.Suspect})), "use --merge")
	runExpecting(t, exitOK, "restore", dir, "--suspect-buckets", "--dry-run", damaged)
	runExpecting(t, exitOK, "restore", dir, "--lost-buckets", damaged)
	checkLines(wantAfterLost, exitOK, "export", httpFlag(n))
	runExpecting(t, exitOK, "restore", dir, "--suspect-buckets", damaged)
	all := slices.Concat(wantAfterLost, wantAfterSuspect)
	checkLines(all, exitOK, "export", httpFlag(n))
	if list, _, err := adminclient.Indexes.Get(t.Context(), clientOf(n)); err != nil || len(list.Indexes) > 0 {
		t.Errorf("the restore changed the indexes: %+v, %v", list, err)
	}

	runExpecting(t, exitOK, "backup", dir, httpFlag(n)) // after the acknowledgment
	checkLines(all, exitOK, "restore", dir, "--print")
}
