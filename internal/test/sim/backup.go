package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"path/filepath"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/core/ring"
)

// This file runs the real backup code against the simulated nodes, as 'unkai backup --keep' does. A run may fail or
// have gaps. Whatever the runs have left, one more must equal the cluster once it is quiet (backup_checks.go).

// Backups adds backups and restores to a run. It requires Config.EventualW.
type Backups struct {
	// Interrupt makes responses break off, and runs stop early.
	Interrupt bool
}

// The backups' own clients use these prefixes (backup_clients.go). A restore beside them stores only savedData.
const (
	savedData     = "saved:data:"
	savedGroups   = savedData + "group:"
	savedCarts    = "saved:cart:"
	savedLocks    = "saved:lock:"
	savedFiller   = "saved:filler:"
	keptSnapshots = 2
)

// backupState is what a run with Config.Backups adds to the Simulation.
type backupState struct {
	jobs  []*backupJob // The first one backs up all keys
	space ring.Space
	// pausesGroups keeps the groups unchanged, so that some runs find only changes of single keys.
	pausesGroups atomic.Bool
}

// backupJob is a scheduled backup of one prefix.
type backupJob struct {
	sim    *Simulation
	path   string
	prefix string

	mu   sync.Mutex // Guards rand, because the parts of a run share it
	rand *rand.Rand
	// onRequest, if set, is called before each request is sent.
	onRequest  func(*backup.Request)
	interrupts bool
}

func (sim *Simulation) prepareBackups() {
	if !sim.cfg.Find { // Its index covers all keys, and excludes hash tags
		sim.createNamespace(api.NamespaceRequest{Prefix: savedGroups, HashTags: new(true)})
	}
	sim.createNamespace(api.NamespaceRequest{Prefix: savedCarts, R: 1, W: 1})
	_, n := sim.firstRunningHost()
	sim.backups.space = n.Topology().Space()
	sim.addBackupJob("")
}

// addBackupJob returns a job with a new directory. Only one goroutine at a time may call it.
func (sim *Simulation) addBackupJob(prefix string) *backupJob {
	number := len(sim.backups.jobs)
	job := &backupJob{
		sim:        sim,
		path:       filepath.Join(sim.cfg.Dir, fmt.Sprint("backups", number)),
		prefix:     prefix,
		rand:       rand.New(rand.NewPCG(sim.cfg.Seed, uint64(13000+number))),
		interrupts: sim.cfg.Backups.Interrupt,
	}
	sim.backups.jobs = append(sim.backups.jobs, job)
	return job
}

func (j *backupJob) randomInt(n int) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.rand.IntN(n)
}

// runUnderFaults is run for a time at which failures are expected.
func (j *backupJob) runUnderFaults(ctx context.Context) {
	if j.interrupts && j.randomInt(4) == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(j.randomInt(100))*time.Millisecond)
		defer cancel()
	}
	err := j.run(ctx)
	j.sim.logf("BACKUP of prefix %q: %v", j.prefix, err)
	if err == nil {
		j.sim.countAction("backup")
	} else {
		j.sim.countAction("incomplete backup")
	}
}

// run updates the job's directory. If that succeeds without gaps, it saves a snapshot and prunes the others.
func (j *backupJob) run(ctx context.Context) (err error) {
	from, err := j.newSource()
	if err != nil {
		return err
	}
	series, err := backup.OpenSeries(j.path)
	if err != nil {
		j.sim.fail(err)
		return err
	}
	defer func() { err = errors.Join(err, series.Close()) }()
	dir, err := series.OpenCurrent(from.Cluster)
	if err != nil {
		j.sim.fail(err)
		return err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	update := &backup.Updater{Source: from, Dir: dir, Prefix: []byte(j.prefix), Workers: 3}
	before, beforeErr := readDirectory(dir)
	hasBackup := beforeErr == nil && dir.Manifest.Parts > 0
	if err := update.Update(ctx); err != nil {
		if after, afterErr := readDirectory(dir); hasBackup && !reflect.DeepEqual(after, before) {
			j.sim.fail(fmt.Errorf("a failed run has changed the backup: %w", errors.Join(err, afterErr)))
		}
		return err
	}
	if problems := update.Repaired; len(problems) > 0 {
		j.sim.fail(fmt.Errorf("an earlier run has left a corrupt backup: %v", problems))
	}
	if gaps := from.Gaps.Groups(); len(gaps) > 0 {
		return fmt.Errorf("the backup has gaps: %+v", gaps)
	}
	path, err := series.Save(dir)
	if err == nil {
		_, err = series.Prune(path, keptSnapshots)
	}
	if err != nil {
		j.sim.fail(err)
	}
	return err
}

func (j *backupJob) newSource() (*backup.Source, error) {
	s := &backup.Source{
		Parts:        backup.PartCount(buckets),
		Send:         j.send,
		RetryTimeout: 10 * time.Second,
		GapTimeout:   2 * time.Second,
		WindowSize:   4 + j.randomInt(40),
	}
	for _, h := range j.sim.hosts {
		if n, _ := h.runningNode(); n != nil && n.Topology() != nil {
			s.Cluster = fmt.Sprintf("%016x", n.Topology().PublicID())
			s.Nodes = append(s.Nodes, strconv.Itoa(h.number))
		}
	}
	if len(s.Nodes) == 0 {
		return nil, errCrashed
	}
	return s, nil
}

// send replaces the HTTP request to a node. Partitions do not separate the command from any node.
func (j *backupJob) send(ctx context.Context, address string, q *backup.Request) (io.ReadCloser, error) {
	request, err := encodeAndDecode(q)
	if err != nil {
		j.sim.fail(err)
		return nil, backup.PermanentError{Err: err}
	}
	number, _ := strconv.Atoi(address) // newSource produced it
	n, stopped := j.sim.hosts[number].runningNode()
	if n == nil {
		return nil, errCrashed
	}
	if j.onRequest != nil {
		j.onRequest(q)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var response bytes.Buffer
	done := make(chan error, 1)
	go func() { done <- n.WriteBackupPart(ctx, &request, &response) }()
	select {
	case err = <-done:
	case <-stopped:
		return nil, errCrashed
	}
	if err == nil && j.interrupts && j.randomInt(3) == 0 {
		j.sim.countFault("backup response broken")
		lengths := []int{j.randomInt(response.Len()), response.Len() - 1} // The second loses only the footer
		response.Truncate(lengths[j.randomInt(2)])
	}
	return io.NopCloser(&response), err
}

func encodeAndDecode(q *backup.Request) (backup.Request, error) {
	path, body, err := q.Encode()
	if err != nil {
		return backup.Request{}, err
	}
	u, err := url.Parse(path)
	if err != nil {
		return backup.Request{}, err
	}
	return backup.DecodeRequest(u.Query(), bytes.NewReader(body))
}
