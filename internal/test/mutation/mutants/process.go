package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"unkai/internal/test/mutation/mutantswitch"
)

// A cost measures a run in a way that other load on the machine hardly changes.
type cost struct {
	CPU  time.Duration
	Idle time.Duration // time in which the process did not run at all
}

func (c cost) isWithin(limit cost) bool { return c.CPU <= limit.CPU && c.Idle <= limit.Idle }

const (
	memoryLimit  = 3 << 30
	pollInterval = 500 * time.Millisecond
	clockTick    = 10 * time.Millisecond // the unit of CPU time in /proc
	outputLimit  = 4 << 20
)

// An outcome is the result of one run of a test.
type outcome struct {
	failure       string // empty if the test passed
	subtest       string // the subtest that failed, if the output names one
	exceededLimit bool
	infected      []int // the mutants that changed a value or skipped a call, in order
	cost          cost
}

// A binary is a compiled suite.
type binary struct {
	path, dir string
	args, env []string
}

func (b binary) environment() []string {
	// Property tests must neither shrink a failure nor save it for the next run.
	gate := []string{goFlags, "UNKAI_FULL=0", "RAPID_SEED=1", "RAPID_SHRINKTIME=1ns", "RAPID_NOFAILFILE=true"}
	return slices.Concat(os.Environ(), gate, []string{"GORACE=atexit_sleep_ms=0 halt_on_error=1"}, b.env)
}

// run runs one test with the mutants enabled, and with its own temporary directory.
func (b binary) run(ctx context.Context, test string, mutants []int, limit cost) (result outcome, err error) {
	dir, err := os.MkdirTemp("", "mutant")
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	tracePath := filepath.Join(dir, "trace")
	if err := os.WriteFile(tracePath, nil, 0o600); err != nil {
		return result, err
	}
	output, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, output.Close()) }()

	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	cmd := exec.CommandContext(ctx, b.path, append([]string{"-test.failfast", "-test.run", pattern}, b.args...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = b.dir, output, output
	cmd.Env = append(b.environment(), "TMPDIR="+dir, mutantswitch.TraceVariable+"="+tracePath,
		mutantswitch.EnabledVariable+"="+strings.Trim(fmt.Sprint(mutants), "[]"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return result, err
	}
	result = supervise(cmd, limit)
	if ctx.Err() != nil {
		return result, ctx.Err()
	}
	if result.failure == "" && !cmd.ProcessState.Success() {
		text, err := io.ReadAll(io.NewSectionReader(output, 0, outputLimit))
		if err != nil {
			return result, err
		}
		result.subtest, result.failure = parseFailure(string(text))
	}
	result.infected, err = readTrace(tracePath)
	return result, err
}

// supervise waits for a process, and ends it if it exceeds a limit. It also ends the children of the process.
func supervise(cmd *exec.Cmd, limit cost) outcome {
	killGroup := func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // The group may be empty
	defer killGroup()
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // The caller reads cmd.ProcessState
		close(exited)
	}()
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	var result outcome
	for {
		select {
		case <-exited:
			result.cost.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			return result
		case <-ticker.C:
		}
		cpu, memory, err := readUsage(cmd.Process.Pid)
		if err != nil {
			continue // The process has just exited
		}
		if cpu == result.cost.CPU {
			result.cost.Idle += pollInterval
		}
		result.cost.CPU = cpu
		if !result.cost.isWithin(limit) {
			result.exceededLimit = true
			result.failure = fmt.Sprintf("hangs: used %v of CPU time, and was idle for %v", cpu, result.cost.Idle)
		} else if memory > memoryLimit {
			result.failure = "exceeds the memory limit"
		}
		if result.failure != "" {
			killGroup()
			<-exited
			return result
		}
	}
}

// readUsage returns the CPU time and the resident memory of a process.
func readUsage(pid int) (cpu time.Duration, memory int, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, err
	}
	// proc(5) numbers the fields from 1. The third follows the command's name.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	user, userErr := strconv.Atoi(fields[14-3])
	system, systemErr := strconv.Atoi(fields[15-3])
	pages, pagesErr := strconv.Atoi(fields[24-3])
	return time.Duration(user+system) * clockTick, pages * os.Getpagesize(), errors.Join(userErr, systemErr, pagesErr)
}

var (
	failedSubtest  = regexp.MustCompile(`--- FAIL: ([^/\s]+/\S+)`)
	failureMessage = regexp.MustCompile(`(?m)(^panic: |^fatal error: |WARNING: DATA RACE|^ +\w+\.go:\d+: ).{0,160}`)
)

func parseFailure(output string) (subtest, message string) {
	if match := failedSubtest.FindStringSubmatch(output); match != nil {
		subtest = match[1]
	}
	if message = strings.TrimSpace(failureMessage.FindString(output)); message == "" {
		message = "fails without a message"
	}
	return subtest, message
}

func readTrace(path string) ([]int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var mutants []int
	for field := range strings.FieldsSeq(string(text)) {
		number, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(mutants, number) {
			mutants = append(mutants, number)
		}
	}
	return mutants, nil
}
