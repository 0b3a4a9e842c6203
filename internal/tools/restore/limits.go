package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/connect/adminclient"
)

// This file restores the settings of namespaces.
//
// An error in t.skipped does not stop the restore, but Finish returns it. A note (t.notef) is not a failure.

// A namespace gets --max-ttl and --max-bytes only after its keys. The first would shorten their lives.
// The second could reject some, because each node enforces its share, and keys hash to other nodes in
// this cluster. Until then, --max-bytes has a placeholder of about 1 PiB, by which a repeated restore
// recognizes the namespaces that an interrupted one created.
const (
	// The target had no keys under the prefix, so --max-ttl and eviction cannot remove any of its own.
	placeholderWasEmpty = 1<<50 + 1
	placeholderHadKeys  = 1<<50 + 2 // The target may have had keys of its own under the prefix
)

func isPlaceholder(maxBytes int64) bool {
	return maxBytes == placeholderWasEmpty || maxBytes == placeholderHadKeys
}

// choosePlaceholder returns the --max-bytes with which to create a namespace, or 0 if it has no settings.
func (t *Target) choosePlaceholder(ctx context.Context, ns *backup.Namespace) int64 {
	if ns.NamespaceSettings == (backup.NamespaceSettings{}) {
		return 0
	}
	if ns.MaxTTLSeconds == 0 && !ns.Evict {
		return placeholderHadKeys // No setting depends on the check.
	}
	hasKeys, err := t.hasKeys(ctx, ns.Prefix)
	if err != nil {
		t.skipped = append(t.skipped, fmt.Errorf("cannot restore the limits of namespace %q: %s",
			ns.Prefix, err.Error()))
	}
	if hasKeys || err != nil {
		return placeholderHadKeys
	}
	return placeholderWasEmpty
}

// createNamespace sends the request that creates ns, with a placeholder if ns has settings.
func (t *Target) createNamespace(ctx context.Context, ns *backup.Namespace, req api.NamespaceRequest) error {
	placeholder := t.choosePlaceholder(ctx, ns)
	req.MaxBytes = nilIfZero(placeholder)
	req.HashTags = nilIfZero(ns.HashTags) // It cannot change once the namespace has keys
	err := applySetting(ctx, t, formatNamespace(*ns), adminclient.ChangeNamespace, req)
	if placeholder != 0 && err == nil {
		t.placeholders[ns.Prefix] = placeholder
	}
	return err
}

// restoreNamespaceSettings applies the routing options and eviction of the namespaces that a restore
// created. It runs once all namespaces exist, so a cache never covers the keys of a longer namespace.
func (t *Target) restoreNamespaceSettings(ctx context.Context, want, have *backup.Settings, backupPrefix string) {
	receiving := t.selectSettings(have, backupPrefix)
	for _, ns := range receiving.Namespaces {
		if saved := findSavedNamespace(want, ns.Prefix); ns.Evict && (saved == nil || !saved.Evict) {
			t.notef("namespace %q is a cache in this cluster, so keys that are restored into it can be evicted",
				ns.Prefix)
		}
	}
	for _, ns := range have.Namespaces {
		if isPlaceholder(ns.MaxBytes) {
			t.placeholders[ns.Prefix] = ns.MaxBytes
		}
	}
	t.reportMaxTTLs(receiving)
	for _, saved := range want.Namespaces {
		if t.placeholders[saved.Prefix] != 0 {
			t.applyNamespaceSettings(ctx, saved)
		} else if current := findSavedNamespace(have, saved.Prefix); current != nil &&
			current.NamespaceSettings != saved.NamespaceSettings {
			t.notef("keeping the settings of namespace %q; the backup has %s", saved.Prefix,
				cmp.Or(api.FormatNamespaceFlags(api.NamespaceSettings(saved.NamespaceSettings)), "no limits"))
		}
	}
}

// reportMaxTTLs names the target's own namespaces that cap the TTLs of restored keys.
func (t *Target) reportMaxTTLs(have *backup.Settings) {
	for _, ns := range have.Namespaces {
		if ns.MaxTTLSeconds != 0 {
			t.notef("namespace %q has --max-ttl=%s in this cluster, so keys that are restored into it expire within that time",
				ns.Prefix, humanize.ExactSeconds(ns.MaxTTLSeconds))
		}
	}
}

func describeSettings(prefix string, s api.NamespaceSettings) string {
	return fmt.Sprintf("%s of namespace %q", cmp.Or(api.FormatNamespaceFlags(s), "the unlimited size"), prefix)
}

// applyNamespaceSettings applies each setting separately, so that one failure does not lose the
// others. It leaves the limits to ApplyLimits.
func (t *Target) applyNamespaceSettings(ctx context.Context, ns backup.Namespace) {
	apply := func(s api.NamespaceSettings) error {
		if s == (api.NamespaceSettings{}) {
			return nil
		}
		return applySetting(ctx, t, describeSettings(ns.Prefix, s), adminclient.ChangeNamespace, api.NamespaceRequest{
			Action: "set",
			Prefix: ns.Prefix,
			Evict:  nilIfZero(s.Evict),
			Home:   nilIfZero(s.Home),
			Local:  nilIfZero(s.Local),
		})
	}
	if t.placeholders[ns.Prefix] == placeholderHadKeys {
		for _, s := range []api.NamespaceSettings{{MaxTTLSeconds: ns.MaxTTLSeconds}, {Evict: ns.Evict}} {
			if s != (api.NamespaceSettings{}) {
				t.notef("not restoring %s, because it could remove this cluster's existing keys; 'unkai namespace set' can apply it",
					describeSettings(ns.Prefix, s))
			}
		}
		ns.MaxTTLSeconds, ns.Evict = 0, false
	}
	if err := apply(api.NamespaceSettings{Home: ns.Home}); err != nil {
		t.notef("%v", err) // Another cluster often has other zones.
	}
	if err := errors.Join(apply(api.NamespaceSettings{Local: ns.Local}), apply(api.NamespaceSettings{Evict: ns.Evict})); err != nil {
		t.skipped = append(t.skipped, err)
		return // The placeholder stays, so that a repeated restore tries again.
	}
	t.pendingLimits = append(t.pendingLimits, ns)
}

// ApplyLimits replaces the placeholders by the backup's limits. Call it only after all keys were sent.
// Finish returns its errors.
func (t *Target) ApplyLimits(ctx context.Context) {
	for _, ns := range t.pendingLimits {
		what := describeSettings(ns.Prefix, api.NamespaceSettings{
			MaxTTLSeconds: ns.MaxTTLSeconds,
			MaxBytes:      ns.MaxBytes,
		})
		t.skipped = append(t.skipped, applySetting(ctx, t, what, adminclient.ChangeNamespace, api.NamespaceRequest{
			Action:        "set",
			Prefix:        ns.Prefix,
			MaxTTLSeconds: nilIfZero(ns.MaxTTLSeconds),
			MaxBytes:      &ns.MaxBytes,
		}))
	}
	t.pendingLimits = nil
}

func findSavedNamespace(s *backup.Settings, prefix string) *backup.Namespace {
	if i := slices.IndexFunc(s.Namespaces, func(ns backup.Namespace) bool { return ns.Prefix == prefix }); i >= 0 {
		return &s.Namespaces[i]
	}
	return nil
}

// hasKeys reports whether the target has a key that starts with prefix.
func (t *Target) hasKeys(ctx context.Context, prefix string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ListTimeout)
	defer cancel()
	query := url.Values{"prefix": {prefix}, "limit": {"1"}}
	for {
		page, _, err := t.admin.ListKeys(ctx, query.Encode())
		if err != nil || len(page.Keys) > 0 || page.Cursor == "" {
			return len(page.Keys) > 0, err
		}
		query.Set("after", page.Cursor)
	}
}

func nilIfZero[T comparable](value T) *T {
	var zero T
	if value == zero {
		return nil
	}
	return &value
}
