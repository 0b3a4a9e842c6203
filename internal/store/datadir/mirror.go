package datadir

import "os"

// A mirror is a second copy of a file whose loss no other node can detect. It is written after the
// file and without an fsync, so it can be older than the file, but never newer. A newer mirror
// therefore shows that the file was deleted or replaced with an older copy.

// Mirror returns the file's mirror. A mirror that cannot be loaded means nothing.
func (f File) Mirror() File { return f + ".mirror" }

// SaveWithMirror is like Save, and then updates the mirror.
// The ballot reservation and the managers' state use it.
func (f File) SaveWithMirror(b []byte) error {
	if err := f.Save(b); err != nil {
		return err
	}
	// The file is durable, and a full disk must not fail the caller.
	_ = os.WriteFile(string(f.Mirror()), append(b[:len(b):len(b)], checksumLine(b)...), 0o600)
	return nil
}
