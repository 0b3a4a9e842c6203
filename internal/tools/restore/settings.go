package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/connect/adminclient"
)

// RestoreSettings creates the settings that the target lacks. It returns an error if the keys must
// not be restored, because a namespace would lack its consistency mode or settings, or the keys would lose
// their password protection. Other failures go to t.skipped.
//
// If the target is the backed-up cluster, or the restore is partial, it restores only namespaces and indexes.
// The last argument of checkAuth means that a node has reported that the target requires authentication.
func (t *Target) RestoreSettings(ctx context.Context, from *backup.Iterator) error {
	want := t.selectSettings(from.Settings, string(from.Prefix))
	t.placeholders = map[string]int64{}
	t.temporaryUser = nameTemporaryUser(from)
	if want.ManifestLost { // Only AuthRequired is known
		return t.checkAuth(ctx, want, false /* confirmed */)
	}
	cluster, err := t.connect(ctx)
	var have *backup.Settings
	if err == nil {
		have, err = ReadNodeSettings(ctx, t.admin)
	}
	if err != nil && !hasHashTags(want) && t.isCluster(ctx, from.Cluster) {
		t.notef("restoring only keys, because this is the backed-up cluster and its settings cannot be read: %v", err)
		return nil
	}
	if err != nil {
		err = fmt.Errorf("cannot restore the backup's settings: %w", err)
		if len(want.Namespaces) > 0 {
			return err
		}
		if len(want.Indexes)+len(want.Users) > 0 || want.Throttle != 0 || want.AutoReplace != 0 {
			t.skipped = append(t.skipped, err)
		}
		return t.checkAuth(ctx, want, false /* confirmed */)
	}
	if err := t.checkNoChangeIsPending(ctx, want); err != nil {
		return err
	}
	if err := t.restoreNamespaces(ctx, want, have); err != nil {
		return err
	}
	t.restoreNamespaceSettings(ctx, want, have, string(from.Prefix))
	t.restoreIndexes(ctx, want, have)
	if cluster == from.Cluster {
		t.reportRemovedSettings(want, have)
		// The cluster's current setting applies, because an operator may have changed it since the backup.
		return t.checkAuth(ctx, have, true /* confirmed */)
	}
	t.restoreJobSettings(ctx, want, have)
	if !t.isPartial() && findUser(have, t.temporaryUser) != nil { // left by a restore that was killed
		t.skipped = append(t.skipped, t.removeTemporaryUser(ctx))
	}
	hasAllUsers := t.restoreUsers(ctx, want, have)
	lacksAuth := want.AuthRequired && !have.AuthRequired
	if hasAllUsers && lacksAuth && !t.isPartial() {
		if err := t.requireAuth(ctx); err != nil {
			return err
		}
		have.AuthRequired = true
	}
	return t.checkAuth(ctx, want, have.AuthRequired)
}

// hasHashTags reports whether a namespace of the backup has hash tags. A restore must then read the target's settings:
// if that namespace has been removed, its keys would be stored in the wrong records.
func hasHashTags(s *backup.Settings) bool {
	return slices.ContainsFunc(s.Namespaces, func(ns backup.Namespace) bool { return ns.HashTags })
}

// selectSettings returns the settings that apply to the restored keys.
func (t *Target) selectSettings(all *backup.Settings, backupPrefix string) *backup.Settings {
	s := selectByPrefix(all, backupPrefix, t.Prefix)
	if len(t.Keys) == 0 {
		return s
	}
	s.Users, s.Throttle, s.AutoReplace = nil, 0, 0
	s.Namespaces = slices.DeleteFunc(s.Namespaces, func(ns backup.Namespace) bool {
		return !slices.ContainsFunc(t.Keys, func(key string) bool {
			own := findNamespace(all.Namespaces, key)
			return own != nil && own.Prefix == ns.Prefix
		})
	})
	s.Indexes = slices.DeleteFunc(s.Indexes, func(x backup.Index) bool {
		return !slices.ContainsFunc(t.Keys, func(key string) bool { return strings.HasPrefix(key, x.Prefix) })
	})
	return s
}

// selectByPrefix returns the settings that apply to the keys with both prefixes.
func selectByPrefix(all *backup.Settings, backupPrefix, restorePrefix string) *backup.Settings {
	s, prefix := *all, backupPrefix
	if restorePrefix != "" {
		s.Users, s.Throttle, s.AutoReplace = nil, 0, 0
		if len(restorePrefix) > len(prefix) {
			prefix = restorePrefix
		}
	}
	s.Namespaces = nil
	for _, ns := range all.Namespaces { // sorted, so enclosing namespaces come first, the innermost last
		if strings.HasPrefix(prefix, ns.Prefix) {
			s.Namespaces = []backup.Namespace{ns}
		} else if strings.HasPrefix(ns.Prefix, prefix) {
			s.Namespaces = append(s.Namespaces, ns)
		}
	}
	s.Indexes = slices.DeleteFunc(slices.Clone(all.Indexes), func(x backup.Index) bool {
		return !strings.HasPrefix(prefix, x.Prefix) && !strings.HasPrefix(x.Prefix, prefix)
	})
	return &s
}

func formatNamespace(ns backup.Namespace) string {
	name, mode := fmt.Sprintf("namespace %q", ns.Prefix), "strong"
	if ns.Prefix == "" {
		name = "the default namespace"
	}
	if ns.AlwaysWritable {
		mode = "always writable"
	}
	if ns.Siblings {
		mode += ", siblings"
	}
	return fmt.Sprintf("%s (%s, R=%d, W=%d)", name, mode, ns.R, ns.W)
}

// restoreNamespaces creates the missing namespaces, unless any namespace conflicts with the target.
func (t *Target) restoreNamespaces(ctx context.Context, want, have *backup.Settings) error {
	if want.N != have.N {
		t.notef(
			"the backed-up cluster had %s of each key, and this cluster keeps its %d; 'unkai replicas' changes that",
			humanize.Plural(want.N, "replica"), have.N)
	}
	if isAlwaysWritable(have.N, have.R, have.W) && !isAlwaysWritable(want.N, want.R, want.W) {
		t.notef("keys outside of namespaces were strong in the backed-up cluster, and are always writable in this one")
	}
	var missing []backup.Namespace
	var conflicts []error
	for _, saved := range want.Namespaces {
		ns, fits := fitNamespace(saved, have)
		current := findSavedNamespace(have, ns.Prefix)
		switch {
		case current != nil && current.AlwaysWritable != ns.AlwaysWritable:
			conflicts = append(conflicts, fmt.Errorf("the backup has %s, but the cluster has %s",
				formatNamespace(saved), formatNamespace(*current)))
		case current != nil && saved.HashTags && !current.HashTags:
			conflicts = append(conflicts,
				fmt.Errorf("the backup has namespace %q with --hash-tags, but the cluster has it without", ns.Prefix))
		case current != nil:
			if current.R != ns.R || current.W != ns.W || current.Siblings != ns.Siblings {
				t.notef("keeping %s; the backup has %s", formatNamespace(*current), formatNamespace(saved))
			}
		case !fits:
			conflicts = append(conflicts, fmt.Errorf("cannot restore %s: it needs a replication factor of at least 2",
				formatNamespace(saved)))
		// The default namespace need not be created if it has the target's quorums and no other setting.
		case hasDefaultMode(ns, have) && ns.NamespaceSettings == (backup.NamespaceSettings{}):
		default:
			missing = append(missing, ns)
			if ns != saved {
				t.notef("%s needs other quorums in this cluster", formatNamespace(saved))
			}
		}
	}
	if len(conflicts) > 0 {
		return errors.Join(conflicts...)
	}
	var failures []error // The other namespaces are still created, in case the operator continues with --keys-only
	for _, ns := range missing {
		req := api.NamespaceRequest{Action: "set", Prefix: ns.Prefix, R: ns.R, W: ns.W}
		// ClusterQuorum means that the namespace followed its cluster's R and W. A request with 0 preserves that.
		if ns.ClusterQuorum && !ns.Siblings && inheritsClusterQuorum(ns.Prefix, want, have) {
			req.R, req.W, req.Evict = 0, 0, new(false) // A request must name one setting.
		}
		if hasDefaultMode(ns, have) { // Only its settings differ.
			req.R, req.W, req.Evict = 0, 0, nil
		}
		if ns.Siblings {
			req.Siblings = &ns.Siblings
		}
		failures = append(failures, t.createNamespace(ctx, &ns, req))
	}
	return errors.Join(failures...)
}

// checkNoChangeIsPending fails if the mode or the hash tags of a restored namespace are changing. The change can
// still be cancelled, and the first key would prevent it.
func (t *Target) checkNoChangeIsPending(ctx context.Context, want *backup.Settings) error {
	list, _, err := adminclient.Namespaces.Get(ctx, t.admin)
	for _, ns := range list.Namespaces {
		if ns.ModeChanging && findSavedNamespace(want, ns.Prefix) != nil {
			return fmt.Errorf("namespace %q is still changing; check that all nodes are up", ns.Prefix)
		}
	}
	return err
}

// hasDefaultMode reports whether ns is the default namespace, with the target's quorums and without siblings.
func hasDefaultMode(ns backup.Namespace, have *backup.Settings) bool {
	return ns.Prefix == "" && ns.R == have.R && ns.W == have.W && !ns.Siblings
}

// inheritsClusterQuorum reports whether a new namespace follows the target's quorums if the request
// names none.
func inheritsClusterQuorum(prefix string, want, have *backup.Settings) bool {
	return !slices.ContainsFunc(slices.Concat(want.Namespaces, have.Namespaces), func(ns backup.Namespace) bool {
		return strings.HasPrefix(prefix, ns.Prefix) && !ns.ClusterQuorum
	})
}

// fitNamespace adjusts R and W so that a namespace keeps its mode under the target's replication
// factor. It returns false if no quorums can.
func fitNamespace(ns backup.Namespace, target *backup.Settings) (backup.Namespace, bool) {
	n, minW := target.N, target.N/2+1
	if !isAlwaysWritable(n, target.R, target.W) {
		minW = target.W // strong keys may not use a smaller W than the cluster
	}
	keepsMode := ns.R <= n && ns.W <= n && isAlwaysWritable(n, ns.R, ns.W) == ns.AlwaysWritable
	switch {
	case keepsMode && (ns.AlwaysWritable || ns.W >= minW):
	case ns.AlwaysWritable:
		ns.R, ns.W = 1, 1
	default:
		ns.R, ns.W = n/2+1, minW
	}
	return ns, isAlwaysWritable(n, ns.R, ns.W) == ns.AlwaysWritable
}

func (t *Target) restoreIndexes(ctx context.Context, want, have *backup.Settings) {
	added := false
	for _, x := range want.Indexes {
		if slices.Contains(have.Indexes, x) {
			continue
		}
		what := fmt.Sprintf("the index on field %q of prefix %q", x.Field, x.Prefix)
		req := api.IndexRequest{Action: "add", Prefix: x.Prefix, Field: x.Field}
		if err := applySetting(ctx, t, what, adminclient.ChangeIndex, req); err != nil {
			t.skipped = append(t.skipped, err)
			continue
		}
		added = true
	}
	// An index on an empty cluster builds quickly. Wait for it, so that queries work as soon as the
	// restore ends.
	built := !added || pollUntil(ctx, func() bool {
		indexes, _, err := adminclient.Indexes.Get(ctx, t.admin)
		return err == nil && !slices.ContainsFunc(indexes.Indexes, func(x api.Index) bool { return x.Progress < 1 })
	})
	if !built {
		t.notef("indexes are still being built; 'unkai index list' shows their progress")
	}
}

// restoreJobSettings sets the job throttle and automatic replacement, if they are off in the target.
func (t *Target) restoreJobSettings(ctx context.Context, want, have *backup.Settings) {
	restore := func(what string, saved, current float64, action api.JobAction) {
		switch {
		case saved == 0 || saved == current:
		case current != 0:
			t.notef("not restoring %s, because the cluster has its own value", what)
		default:
			t.skipped = append(t.skipped, applySetting(ctx, t, what, adminclient.ControlJob, action))
		}
	}
	throttle := fmt.Sprintf("the job throttle (%s per second)", humanize.Bytes(want.Throttle))
	restore(throttle, float64(want.Throttle), float64(have.Throttle),
		api.JobAction{Action: "throttle", Throttle: want.Throttle})
	autoReplace := fmt.Sprintf("auto-replace (after %v)", time.Duration(want.AutoReplace*float64(time.Second)))
	restore(autoReplace, want.AutoReplace, have.AutoReplace,
		api.JobAction{Action: "auto-replace", AutoReplaceSeconds: &want.AutoReplace})
}

// reportRemovedSettings reports what a restore into the backed-up cluster leaves alone. An operator has
// changed these settings since the backup, and a removed user must not return by accident.
func (t *Target) reportRemovedSettings(want, have *backup.Settings) {
	var changed []string
	for _, u := range want.Users {
		if findUser(have, u.Name) == nil {
			changed = append(changed, fmt.Sprintf("user %q", u.Name))
		}
	}
	if want.AuthRequired && !have.AuthRequired {
		changed = append(changed, "required authentication")
	}
	if want.Throttle != 0 && have.Throttle == 0 {
		changed = append(changed, "the job throttle")
	}
	if want.AutoReplace != 0 && have.AutoReplace == 0 {
		changed = append(changed, "auto-replace")
	}
	if len(changed) > 0 {
		t.notef("not restoring what was removed from this cluster after the backup: %s", strings.Join(changed, ", "))
	}
}
