package cli

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"unkai/internal/api"
	"unkai/internal/backup"
)

// restoreNamespaceSettings applies the limits and routing options that the target's namespaces lack.
// It runs once all namespaces exist, so a cache never covers the keys of a longer namespace. In the
// backed-up cluster, it leaves existing namespaces alone, because an operator has changed them.
func (t *restoreTarget) restoreNamespaceSettings(ctx context.Context, want, have *backup.Settings, sameCluster bool) {
	for _, ns := range have.Namespaces {
		if saved := findSavedNamespace(want, ns.Prefix); ns.Evict && (saved == nil || !saved.Evict) {
			t.app.printNote("namespace %q is a cache in this cluster, so keys that are restored into it can be evicted", ns.Prefix)
		}
	}
	for _, saved := range want.Namespaces {
		current := findSavedNamespace(have, saved.Prefix)
		if current == nil {
			current = new(backup.Namespace)
		} else if sameCluster {
			current = &saved
		}
		req := api.NamespaceRequest{Action: "set", Prefix: saved.Prefix}
		describe := func(s api.NamespaceSettings) string {
			return fmt.Sprintf("%s of namespace %q", formatNamespaceFlags(s), saved.Prefix)
		}
		apply := func(ctx context.Context, s api.NamespaceSettings) error {
			req := req
			req.MaxTTLSeconds, req.MaxBytes, req.Evict, req.Home, req.Local = nilIfZero(s.MaxTTLSeconds), nilIfZero(s.MaxBytes), nilIfZero(s.Evict), nilIfZero(s.Home), nilIfZero(s.Local)
			return applySetting(ctx, t, describe(s), t.admin.ChangeNamespace, req)
		}
		if saved.MaxTTLSeconds != 0 && current.MaxTTLSeconds == 0 {
			t.skipped = append(t.skipped, apply(ctx, api.NamespaceSettings{MaxTTLSeconds: saved.MaxTTLSeconds}))
		}
		if saved.Local && !current.Local {
			t.skipped = append(t.skipped, apply(ctx, api.NamespaceSettings{Local: true}))
		}
		if saved.Home != "" && current.Home == "" { // Another cluster often has other zones.
			if err := apply(ctx, api.NamespaceSettings{Home: saved.Home}); err != nil {
				t.app.printNote("%v", err)
			}
		}
		if saved.Evict && !current.Evict {
			switch hasKeys, err := t.hasKeys(ctx, saved.Prefix); {
			case err != nil:
				t.skipped = append(t.skipped, fmt.Errorf("cannot restore %s: %s", describe(api.NamespaceSettings{Evict: true}), err.Error()))
			case hasKeys:
				t.app.printNote("not restoring %s, because it would make this cluster's existing keys evictable; 'unkai namespace set' can do that",
					describe(api.NamespaceSettings{Evict: true}))
			default:
				t.skipped = append(t.skipped, apply(ctx, api.NamespaceSettings{Evict: true}))
			}
		}
		// Each node enforces its share of the limit, and keys hash to other nodes in this cluster. A
		// namespace that was full might therefore not fit under its own limit.
		if saved.MaxBytes != 0 && current.MaxBytes == 0 {
			t.afterKeys = append(t.afterKeys, func() error {
				return apply(context.WithoutCancel(ctx), api.NamespaceSettings{MaxBytes: saved.MaxBytes})
			})
		}
	}
}

func findSavedNamespace(s *backup.Settings, prefix string) *backup.Namespace {
	if i := slices.IndexFunc(s.Namespaces, func(ns backup.Namespace) bool { return ns.Prefix == prefix }); i >= 0 {
		return &s.Namespaces[i]
	}
	return nil
}

// hasKeys reports whether the target has a key that starts with prefix.
func (t *restoreTarget) hasKeys(ctx context.Context, prefix string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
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
