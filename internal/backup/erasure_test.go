package backup

import (
	"bytes"
	"testing"
)

func checkErased(t *testing.T, path string, values ...string) {
	t.Helper()
	for name, data := range snapshot(t, path) {
		for _, value := range values {
			if bytes.Contains(data, []byte(value)) {
				t.Errorf("%s still has %q", name, value)
			}
		}
	}
}

func TestUpdateErasesDeletedAndReplacedValues(t *testing.T) {
	c, path := newCluster(1000), t.TempDir()
	c.set(1, "deleted secret")
	c.set(2, "replaced secret")
	c.mustBackUp(t, path)
	c.set(1000, "secret in a change file")
	c.mustBackUp(t, path)
	before := snapshot(t, path)

	delete(c.keys, hashOf(1))
	delete(c.keys, hashOf(1000))
	c.set(2, "public")
	if read := c.mustBackUp(t, path); read > 50 {
		t.Errorf("the update has read %d keys from the cluster", read)
	}
	c.checkBackup(t, path)
	checkErased(t, path, "secret")
	written := 0
	for name := range snapshot(t, path) {
		if before[name] == nil {
			written++
		}
	}
	if written > 3 {
		t.Errorf("the update has written %d files for three keys", written)
	}
}

// Release 0.8.0 left old values below its change files.
func TestUpdateWithoutChangesErasesHiddenValues(t *testing.T) {
	f, _ := newBackup("0..max 1:a=secret 2:b=big", "1..1")
	path := f.write(t)
	must(t, update(t, &Updater{Source: newScriptedSource("")}, path))
	checkErased(t, path, "secret")
	if keys, _ := listKeys(t, openIterator(t, path)); keys != "2:b=big" {
		t.Errorf("the backup has %q", keys)
	}
}
