package cli

import "unkai/internal/api"

// formatStore formats a node's storage engine and sync mode.
func formatStore(m *api.Node) string {
	if m.Sync == "" {
		return m.Store
	}
	return m.Store + ", sync " + m.Sync
}

// hasMixedStores reports whether the nodes differ in storage engine or sync mode.
func hasMixedStores(all []api.Node) bool {
	first := ""
	for i := range all {
		if all[i].Store == "" {
			continue // The node is down or runs an earlier release
		}
		if store := formatStore(&all[i]); first == "" {
			first = store
		} else if store != first {
			return true
		}
	}
	return false
}
