package recovery

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

// scheduledJob runs the commands of a packaged backup job. Each upload fails.
type scheduledJob struct {
	disasterCluster
	dir, bin string
	first    string // The backup of the previous night
}

func newScheduledJob(t *testing.T) *scheduledJob {
	j := &scheduledJob{disasterCluster: newDisasterCluster(t, 1), dir: t.TempDir(), bin: t.TempDir()}
	j.check(os.WriteFile(filepath.Join(j.bin, "rclone"), []byte("#!/bin/sh\nexit 5\n"), 0o700))
	j.check(os.Symlink(harness.BinaryPath(t), filepath.Join(j.bin, "unkai")))
	j.MustRunCLI(j.Members[0], "backup", j.dir, "--keep=2")
	j.first = j.listBackups()[0]
	return j
}

func (j *scheduledJob) listBackups() []string {
	paths, err := filepath.Glob(filepath.Join(j.dir, "2*"))
	j.check(err)
	return paths
}

// runScript returns the exit code of a shell command.
func (j *scheduledJob) runScript(script string) string {
	cmd := exec.Command("sh", "-c", script)
	cmd.Env = append(os.Environ(), "PATH="+j.bin+":"+os.Getenv("PATH"), "UNKAI_HTTP="+j.Members[0].HTTPAddr,
		"BACKUP_DIR="+j.dir, "BACKUP_KEEP=2", "BACKUP_REMOTE=remote:path")
	if err := cmd.Run(); !errors.As(err, new(*exec.ExitError)) {
		j.check(err)
	}
	return strconv.Itoa(cmd.ProcessState.ExitCode())
}

func (j *scheduledJob) expectOneNewBackup() {
	j.t.Helper()
	if all := j.listBackups(); len(all) != 2 || all[0] != j.first {
		j.t.Errorf("the backups are %q, want %s and a new one", all, j.first)
	}
}

// findInFile returns the groups of each match in a file of the repository.
func findInFile(t *testing.T, path, pattern string) (matches [][]string) {
	text, err := os.ReadFile(harness.RepoPath(path))
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		matches = append(matches, match[1:])
	}
	return matches
}

// outputFailures makes the command succeed, or fail after it has saved its backup.
var outputFailures = map[string]string{"upload": "", "after saving": " >/dev/full"}

func TestSystemdDoesNotRepeatSavedBackup(t *testing.T) {
	for name, redirect := range outputFailures {
		t.Run(name, func(t *testing.T) {
			j := newScheduledJob(t)
			final := strings.Fields(findInFile(t, "packaging/unkai-backup.service",
				`RestartPreventExitStatus=(.*)`)[0][0])
			for range 3 {
				if slices.Contains(final, j.runScript("sh "+harness.RepoPath("packaging/backup.sh")+redirect)) {
					break
				}
			}
			j.expectOneNewBackup()
		})
	}
}

// An application that deletes most of its keys every day would otherwise reach the limit of held backups.
func TestScheduledBackupCanAllowShrink(t *testing.T) {
	for setting, wantsHold := range map[string]bool{"": true, "false": true, "true": false} {
		t.Run("setting="+setting, func(t *testing.T) {
			j := newScheduledJob(t)
			node := j.Members[0]
			script := "BACKUP_REMOTE= BACKUP_ALLOW_SHRINK=" + setting + " sh " + harness.RepoPath("packaging/backup.sh")
			j.MustRunCLI(node, "delete", "--prefix", "key", "--yes")
			if code := j.runScript(script); code != "0" {
				t.Fatalf("the job exited with %s", code)
			}
			list := j.MustRunCLI(node, "backup", j.dir, "--list")
			if strings.Contains(list, "keys were lost") != wantsHold {
				t.Errorf("a held backup is expected: %v; the list is:\n%s", wantsHold, list)
			}
		})
	}
}

// The test replaces a failed pod as the Job controller does, unless a rule of the manifest fails the job.
func TestCronJobDoesNotRepeatSavedBackup(t *testing.T) {
	const manifest = "packaging/kubernetes/backup.yaml"
	for name, redirect := range outputFailures {
		t.Run(name, func(t *testing.T) {
			j := newScheduledJob(t)
			upload := findInFile(t, manifest, `command: \[sh, -c, '(.*)'\]`)[0][0]
			rules := findInFile(t, manifest,
				`action: FailJob\s+onExitCodes: \{containerName: (\w+), operator: (\w+), values: \[(\d+)\]\}`)
			for range 3 {
				container, code := "backup", j.runScript(`unkai backup "$BACKUP_DIR" --keep 2`+redirect)
				if code == "0" {
					container, code = "upload", j.runScript(upload)
				}
				matches := func(rule []string) bool {
					return rule[0] == container &&
						(rule[2] == code) == (rule[1] == "In")
				}
				if slices.ContainsFunc(rules, matches) {
					break
				}
			}
			j.expectOneNewBackup()
		})
	}
}
