package status

import (
	"maps"
	"slices"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/health/finding"
)

var settingDiffers = finding.Declare(finding.Kind{
	Code: "setting_differs", Severity: api.SeverityWarning,
	Remedy: "give them the same setting, because the reply to a request now depends on where it arrives",
})

// processSettings holds the [api.ReplySettings] of a node or gateway, if it reports them.
type processSettings struct {
	subject api.Subject
	values  map[string]string
}

// compareSettings returns a finding for each setting in which a process differs from most of the others that the
// same clients may use. Gateways with different prefixes serve different applications.
func compareSettings(all []processSettings) (out []api.Finding) {
	byPrefix := map[string][]processSettings{}
	for _, p := range all {
		if p.values != nil {
			byPrefix[p.values["prefix"]] = append(byPrefix[p.values["prefix"]], p)
		}
	}
	for _, group := range byPrefix {
		for _, name := range api.ReplySettings {
			isAboutFlushes := name == "disable-flush-all" || name == "flush-prefix"
			if isAboutFlushes && group[0].subject.Kind == api.SubjectGateway { // Each application may have its own
				continue
			}
			counts := map[string]int{}
			for _, p := range group {
				counts[p.values[name]]++
			}
			values := slices.Sorted(maps.Keys(counts))
			usual := slices.MaxFunc(values, func(a, b string) int { return counts[a] - counts[b] })
			for _, p := range group {
				if value := p.values[name]; value != usual {
					others := humanize.Plural(counts[usual], "other "+string(p.subject.Kind))
					const fact = "--%s is %q here, but %q on %s"
					out = append(out, settingDiffers.About(p.subject, fact, name, value, usual, others))
				}
			}
		}
	}
	return out
}

// limitSettings returns a bounded copy of a gateway's settings. nil stays nil.
func limitSettings(values map[string]string) map[string]string {
	if values == nil {
		return nil
	}
	out := map[string]string{}
	for _, name := range api.ReplySettings {
		out[name] = limitText(values[name])
	}
	return out
}
