package pebblefmt

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Files lists the files of a Pebble directory. The file numbers are in ascending order.
//
// Pebble changes a marker's value by creating one with a higher serial number.
type Files struct {
	WALs      []uint64
	Tables    []uint64
	Blobs     []uint64
	Manifests []uint64
	// CurrentManifest is the name in the manifest marker, or "" if there is no marker.
	CurrentManifest string
	// Format is the number in the format marker, or 0 if there is no marker.
	Format uint64
}

// The names of marker files are a prefix, a serial number, a dot and the value.
const (
	ManifestMarkerPrefix = "marker.manifest."
	formatMarkerPrefix   = "marker.format-version."
)

// WALName returns the file name of a WAL.
func WALName(number uint64) string { return fmt.Sprintf("%06d.log", number) }

// TableName returns the file name of an SSTable.
func TableName(number uint64) string { return fmt.Sprintf("%06d.sst", number) }

// BlobName returns the file name of a blob file.
func BlobName(number uint64) string { return fmt.Sprintf("%06d.blob", number) }

// ManifestName returns the file name of a manifest.
func ManifestName(number uint64) string { return fmt.Sprintf("MANIFEST-%06d", number) }

// ParseWALName returns the number of a WAL, or false for another file.
func ParseWALName(name string) (uint64, bool) { return parseNumber(name, "", ".log") }

func parseNumber(name, prefix, suffix string) (uint64, bool) {
	name, hasPrefix := strings.CutPrefix(name, prefix)
	name, hasSuffix := strings.CutSuffix(name, suffix)
	if !hasPrefix || !hasSuffix {
		return 0, false
	}
	number, err := strconv.ParseUint(name, 10, 64)
	return number, err == nil
}

// ClassifyFiles sorts a directory listing by the kind of file. It ignores unknown names.
func ClassifyFiles(names []string) Files {
	collect := func(prefix, suffix string) (numbers []uint64) {
		for _, name := range names {
			if number, ok := parseNumber(name, prefix, suffix); ok {
				numbers = append(numbers, number)
			}
		}
		slices.Sort(numbers)
		return numbers
	}
	format, _ := parseNumber(findMarker(names, formatMarkerPrefix), "", "")
	return Files{
		WALs:            collect("", ".log"),
		Tables:          collect("", ".sst"),
		Blobs:           collect("", ".blob"),
		Manifests:       collect("MANIFEST-", ""),
		CurrentManifest: findMarker(names, ManifestMarkerPrefix),
		Format:          format,
	}
}

// findMarker returns the value of the marker with the highest serial number.
func findMarker(names []string, prefix string) (value string) {
	var highest uint64
	for _, name := range names {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			serial, v, _ := strings.Cut(rest, ".")
			if number, ok := parseNumber(serial, "", ""); ok && number >= highest {
				highest, value = number, v
			}
		}
	}
	return value
}
