package restore

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"

	"unkai/internal/adminclient"
	"unkai/internal/api"
	"unkai/internal/backup"
)

// restoreNamespaceSettings applies the limits and routing options of the namespaces that the target
// lacked. It runs once all namespaces exist, so a cache never covers the keys of a longer namespace.
func (t *Target) restoreNamespaceSettings(ctx context.Context, want, have *backup.Settings) {
	for _, ns := range have.Namespaces {
		if saved := findSavedNamespace(want, ns.Prefix); ns.Evict && (saved == nil || !saved.Evict) {
			t.notef("namespace %q is a cache in this cluster, so keys that are restored into it can be evicted", ns.Prefix)
		}
	}
	for _, saved := range want.Namespaces {
		current := findSavedNamespace(have, saved.Prefix)
		if current == nil {
			t.applyNamespaceSettings(ctx, saved.Prefix, saved.NamespaceSettings)
		} else if current.NamespaceSettings != saved.NamespaceSettings {
			t.notef("keeping the settings of namespace %q; the backup has %s", saved.Prefix,
				cmp.Or(api.FormatNamespaceFlags(api.NamespaceSettings(saved.NamespaceSettings)), "no limits"))
		}
	}
}

// applyNamespaceSettings applies each setting separately, so that one failure does not lose the others.
func (t *Target) applyNamespaceSettings(ctx context.Context, prefix string, saved backup.NamespaceSettings) {
	describe := func(s api.NamespaceSettings) string {
		return fmt.Sprintf("%s of namespace %q", api.FormatNamespaceFlags(s), prefix)
	}
	apply := func(ctx context.Context, s api.NamespaceSettings) error {
		if s == (api.NamespaceSettings{}) {
			return nil
		}
		return applySetting(ctx, t, describe(s), t.admin.ChangeNamespace, api.NamespaceRequest{
			Action: "set", Prefix: prefix, MaxTTLSeconds: nilIfZero(s.MaxTTLSeconds), MaxBytes: nilIfZero(s.MaxBytes),
			Evict: nilIfZero(s.Evict), Home: nilIfZero(s.Home), Local: nilIfZero(s.Local),
		})
	}
	t.skipped = append(t.skipped, apply(ctx, api.NamespaceSettings{Local: saved.Local}))
	if err := apply(ctx, api.NamespaceSettings{Home: saved.Home}); err != nil {
		t.notef("%v", err) // Another cluster often has other zones.
	}
	// These settings remove data, so they must not affect the target's existing keys.
	for _, s := range []api.NamespaceSettings{{MaxTTLSeconds: saved.MaxTTLSeconds}, {Evict: saved.Evict}} {
		if s == (api.NamespaceSettings{}) {
			continue
		}
		switch hasKeys, err := t.hasKeys(ctx, prefix); {
		case err != nil:
			t.skipped = append(t.skipped, fmt.Errorf("cannot restore %s: %s", describe(s), err.Error()))
		case hasKeys:
			t.notef("not restoring %s, because it could remove this cluster's existing keys; 'unkai namespace set' can apply it", describe(s))
		default:
			t.skipped = append(t.skipped, apply(ctx, s))
		}
	}
	// Each node enforces its share of the limit, and keys hash to other nodes in this cluster. A
	// namespace that was full might therefore not fit under its own limit.
	t.afterKeys = append(t.afterKeys, func() error {
		return apply(context.WithoutCancel(ctx), api.NamespaceSettings{MaxBytes: saved.MaxBytes})
	})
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
	for query := (url.Values{"prefix": {prefix}, "limit": {"1"}}); ; {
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
