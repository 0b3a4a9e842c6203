package backup

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"unkai"
)

// Problem is a damaged, missing or misplaced file.
type Problem struct {
	File   string `json:"file"`
	Reason string `json:"why"`
}

func (p Problem) String() string { return p.File + ": " + p.Reason }

// CorruptionError replaces io.EOF after the last readable key of a damaged backup.
type CorruptionError struct {
	Problems []Problem
	// SkippedFiles is the number of older files that were skipped; see Contents.AllowStale.
	SkippedFiles int
}

func (e *CorruptionError) Error() string { return fmt.Sprint("the backup is corrupt: ", e.Problems) }

// maxProblems bounds the memory for an endless stream of garbage.
const maxProblems = 10_000

// Iterator reads the keys of a backup, each once. It continues after damage.
type Iterator struct {
	Cluster string
	Prefix  []byte
	// Settings is nil for formats 1 and 2, and if no data matches the manifest.
	Settings *Settings
	// Interrupted reports that the last update did not finish.
	Interrupted bool
	// Ignored lists leftover files that are not part of the backup.
	Ignored []string
	// AllowStale reads a part's older files even if a newer change file is damaged. They may hold
	// outdated values and deleted keys.
	AllowStale bool

	input       input
	done, parts int
	damage      CorruptionError

	reader  *Reader // of the current file, or nil
	damaged bool    // the current file is
	ranges  []Range // of the current file

	newer []Range             // that newer files of this part replace, sorted
	apart map[string]struct{} // keys that this file or a newer one replaces individually
}

// input is a directory or a stream.
type input interface {
	// open returns the next file, or nil at the end.
	open(c *Iterator) *Reader
	// report records the first error of the current file.
	report(c *Iterator, err error)
	// finish is called at the end of the current file.
	finish(c *Iterator)
	io.Closer
}

// Progress returns how many of the parts have been read.
func (c *Iterator) Progress() (done, all int) { return c.done, c.parts }

// Close closes the current file.
func (c *Iterator) Close() error { return c.input.Close() }

// Next returns the next key, which the caller may keep. After the last key it returns io.EOF if
// the backup is intact, and a *CorruptionError otherwise.
func (c *Iterator) Next() (*unkai.Listed, error) {
	for c.open() {
		k, err := c.reader.Next()
		switch {
		case errors.Is(err, io.EOF):
			c.finish()
		case err != nil:
			if c.fail(err); !c.reader.resync() {
				c.finish()
			}
		case within(c.newer, k.Hash) || c.has(k.Key):
		default:
			// A damaged change file's ranges will not hide older values, so its keys must.
			if c.reader.IsChange || c.AllowStale && parseName(c.reader.Header.Name).after > 0 {
				c.apart[string(k.Key)] = struct{}{}
			}
			if !c.reader.Deleted {
				return k, nil
			}
		}
	}
	if len(c.damage.Problems) > 0 {
		return nil, &c.damage
	}
	return nil, io.EOF
}

// open makes sure that there is a current file. It returns false at the end.
func (c *Iterator) open() bool {
	if c.reader != nil {
		return true
	}
	if c.reader = c.input.open(c); c.reader == nil {
		return false
	}
	c.reader.OnRange = func(r Range) error {
		c.ranges = append(c.ranges, r)
		return nil
	}
	return true
}

func (c *Iterator) fail(err error) {
	if !c.damaged {
		c.input.report(c, causeOf(err))
	}
	c.damaged = true
}

func (c *Iterator) finish() {
	c.input.finish(c)
	c.reader, c.ranges, c.damaged = nil, nil, false
}

func (c *Iterator) addProblem(file, why string) {
	if len(c.damage.Problems) < maxProblems {
		c.damage.Problems = append(c.damage.Problems, Problem{file, why})
	}
}

func (c *Iterator) has(key []byte) bool {
	_, ok := c.apart[string(key)]
	return ok
}

// NewIterator starts reading the directory.
func (d *Directory) NewIterator() *Iterator {
	m := &d.Manifest
	c := &Iterator{
		Cluster: m.Cluster, Prefix: m.Prefix, Settings: m.Settings, Interrupted: !m.Complete && !m.Reconstructed, Ignored: d.ignored,
		input: &directoryInput{dir: d, part: -1, todo: m.Files}, parts: m.Parts,
	}
	c.damage.Problems = slices.Clone(d.problems)
	if m.Format == storedFormat && d.countMatches(m, 1) == 0 {
		c.Settings = nil
		c.addProblem(manifestName, "no file matches it. If it is from another backup, remove it and "+mirrorName)
	}
	return c
}

// partContents starts reading one part from the given files.
func (d *Directory) partContents(part int, files []file) *Iterator {
	return &Iterator{input: &directoryInput{dir: d, part: part - 1, todo: [][]file{files}}}
}

// directoryInput opens the files that a manifest lists.
type directoryInput struct {
	dir   *Directory
	todo  [][]file // of the parts after the current one
	part  int
	files []file // of the current part, after the current file
	name  string // of the current file
	file  *os.File
}

func (in *directoryInput) open(c *Iterator) *Reader {
	for len(in.files) > 0 || len(in.todo) > 0 {
		if len(in.files) == 0 {
			in.part, in.files, in.todo = in.part+1, in.todo[0], in.todo[1:]
			c.done, c.newer, c.apart = in.part, nil, map[string]struct{}{}
			if len(in.files) == 0 {
				c.addProblem(fmt.Sprintf("part-%05d.*", in.part), errMissing.Error())
			}
			continue
		}
		f := in.files[0]
		in.files, in.name = in.files[1:], f.Name
		if r := in.openFile(c, f); r != nil {
			r.Header.Name = f.Name // older formats lack it
			return r
		}
		c.finish()
	}
	return nil
}

// openFile returns nil if nothing in the file can be used.
func (in *directoryInput) openFile(c *Iterator, f file) *Reader {
	if f.Problem == errWrongTime.Error() && c.AllowStale {
		c.addProblem(f.Name, "used although its time does not fit this backup")
	} else if f.Problem != "" {
		c.fail(errors.New(f.Problem))
		return nil
	}
	var err error
	if in.file, err = os.Open(in.dir.join(f.Name)); err != nil {
		c.fail(err)
		return nil
	}
	m, from := &in.dir.Manifest, &frames{r: bufio.NewReader(in.file)}
	h, err := from.readHead()
	if err != nil {
		c.fail(err)
		// The ID in the manifest proves that later frames belong to this file.
		if r := from.reader(Header{ID: f.ID, Part: in.part, Parts: m.Parts}); f.ID != 0 && r.resync() {
			return r
		}
		return nil
	}
	if err := m.checkHead(in.part, f, &h); err != nil {
		c.fail(err)
		return nil
	}
	return from.reader(h)
}

func (in *directoryInput) report(c *Iterator, err error) { c.addProblem(in.name, err.Error()) }

func (in *directoryInput) finish(c *Iterator) {
	if !c.damaged {
		in.checkEnd(c)
	}
	_ = in.Close() // only read
	switch {
	case !c.damaged:
		c.newer = union(c.newer, c.ranges)
	case !c.AllowStale: // the lost changes may have replaced or deleted any older key
		for _, f := range in.files {
			if f.Problem != "" {
				c.addProblem(f.Name, f.Problem)
			} else if err := in.dir.verifyFile(in.part, f); err != nil {
				c.damage.Problems = append(c.damage.Problems, err.Problems...)
			} else {
				c.damage.SkippedFiles++
			}
		}
		in.files = nil
	}
}

// checkEnd checks a file whose frames were all valid.
func (in *directoryInput) checkEnd(c *Iterator) {
	if _, _, err := c.reader.frames.peek(0); !errors.Is(err, io.EOF) {
		c.addProblem(in.name, "has extra data after its end") // no key is lost
	}
	want, have := partRange(in.part, in.dir.Manifest.Parts), union(nil, c.ranges)
	if c.reader.Header.ID == 0 && parseName(in.name).after == 0 && !slices.Contains(have, want) {
		c.fail(errors.New("does not contain the whole part"))
	}
}

func (in *directoryInput) Close() error {
	if in.file == nil {
		return nil
	}
	err := in.file.Close()
	in.file = nil
	return err
}

// verifyFile reads one file, and returns nil if it is intact.
func (d *Directory) verifyFile(part int, f file) (damage *CorruptionError) {
	c := d.partContents(part, []file{f})
	for {
		if _, err := c.Next(); errors.As(err, &damage) || err != nil {
			return damage
		}
	}
}

// within reports whether one of the sorted ranges contains a hash.
func within(ranges []Range, hash uint64) bool {
	_, found := slices.BinarySearchFunc(ranges, hash, func(r Range, h uint64) int {
		switch {
		case r.Last < h:
			return -1
		case r.First > h:
			return 1
		}
		return 0
	})
	return found
}

// union merges two lists of ranges into one that is sorted and has no overlaps.
func union(a, b []Range) (out []Range) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y Range) int { return cmp.Compare(x.First, y.First) })
	for _, r := range all {
		if n := len(out); n > 0 && (r.First <= out[n-1].Last || r.First == out[n-1].Last+1) {
			out[n-1].Last = max(out[n-1].Last, r.Last)
			continue
		}
		out = append(out, r)
	}
	return out
}
