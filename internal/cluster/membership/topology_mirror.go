package membership

import (
	"log/slog"

	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
)

// restoreTopologyFile replaces an older copy of the topology with its mirror. A node without peers would otherwise
// serve flushed keys. stored is the content of the file, or nil if that is unreadable.
func restoreTopologyFile(file datadir.File, stored *topology.Topology, log *slog.Logger) error {
	text, err := file.Mirror().Load()
	if err != nil || stored == nil {
		return nil // A mirror is optional, and the manager reports an unreadable file
	}
	mirrored, err := topology.Decode(text)
	if err != nil || mirrored.Epoch <= stored.Epoch || mirrored.HandshakeID() != stored.HandshakeID() {
		return nil
	}
	log.Warn("restored the topology file, which was outdated", "file", string(file),
		"hint", "no data is affected; do not delete or restore single files of a data directory")
	return file.Save(text)
}
