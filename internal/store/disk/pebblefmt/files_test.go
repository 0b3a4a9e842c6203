package pebblefmt

import (
	"reflect"
	"slices"
	"testing"
)

// The order of a listing does not matter. The marker with the highest serial number takes precedence.
func TestClassifyFiles(t *testing.T) {
	names := []string{
		WALName(12), WALName(3), TableName(1234567), TableName(4), BlobName(5), ManifestName(6), ManifestName(2),
		"marker.manifest.000002.MANIFEST-000006", "marker.manifest.000001.MANIFEST-000002",
		"marker.format-version.000000.024",
		"7", "x.log", "000008.log.dbtmp", "MANIFEST-x", "marker.manifest.x.MANIFEST-000009", "9.other", "LOCK",
		"marker.format-version.x.025", "marker.format-version.99999999999999999999.026",
	}
	want := Files{
		WALs: []uint64{3, 12}, Tables: []uint64{4, 1234567}, Blobs: []uint64{5}, Manifests: []uint64{2, 6},
		CurrentManifest: ManifestName(6), Format: 24,
	}
	for range 2 {
		if got := ClassifyFiles(names); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		slices.Reverse(names)
	}
}
