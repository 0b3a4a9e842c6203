package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
)

// namedPort is an open port whose setting has a host name.
type namedPort struct {
	flag, configured string
	listener         net.Listener
}

func (s *servers) listNamedPorts() []namedPort {
	all := []namedPort{
		{"peer", s.cfg.Peer, s.peer},
		{"listen", s.cfg.Listen, s.Memcached},
		{"redis", s.cfg.Redis.Listen, s.Redis},
		{"sentinel", s.cfg.Sentinel.Listen, s.sentinel},
		{"http", s.cfg.HTTP, s.HTTP},
		{"metrics", s.cfg.Metrics, s.Metrics},
	}
	return slices.DeleteFunc(all, func(p namedPort) bool { return p.listener == nil || !hasRemoteHostName(p.configured) })
}

// checkListenNames returns an error if a start could not bind a port, because its host name does not resolve. A lookup
// that outlasts ctx passes.
func (s *servers) checkListenNames(ctx context.Context) error {
	for _, port := range s.listNamedPorts() {
		host, _, _ := net.SplitHostPort(port.configured) // hasRemoteHostName has parsed it
		_, err := net.DefaultResolver.LookupHost(ctx, host)
		if failure, ok := errors.AsType[*net.DNSError](err); ok && !failure.IsTimeout {
			return fmt.Errorf("--%s %s does not resolve: %w", port.flag, port.configured, err)
		}
	}
	return nil
}

// describeLoopbackNames describes the ports whose host name has resolved to a loopback address, or
// returns "". Debian maps the machine's own name to 127.0.1.1, where no other host can connect.
func (s *servers) describeLoopbackNames() string {
	var found []string
	for _, port := range s.listNamedPorts() {
		bound, err := netip.ParseAddrPort(port.listener.Addr().String())
		if err == nil && bound.Addr().IsLoopback() {
			found = append(found, fmt.Sprintf("--%s %s resolves to the loopback address %s",
				port.flag, port.configured, bound.Addr()))
		}
	}
	if len(found) == 0 {
		return ""
	}
	return strings.Join(found, "; ") + ", so other hosts cannot connect"
}

// hasRemoteHostName reports whether an address has a host name that does not stand for loopback.
func hasRemoteHostName(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return false
	}
	_, err = netip.ParseAddr(host)
	isName := err != nil
	host = strings.ToLower(host)
	return isName && !strings.Contains(host, "localhost") && !strings.HasSuffix(host, "-loopback")
}

func (s *servers) warnLoopbackNames() {
	if text := s.describeLoopbackNames(); text != "" {
		s.cfg.Log.Warn("a host name resolves to a loopback address",
			"details", text,
			"hint", "unless all nodes and clients run on this host, correct the name in /etc/hosts and restart the node")
	}
}

// ignoredSetting is a setting that applies only when a node joins, and differs from the topology.
type ignoredSetting struct {
	flag, configured, actual string
	command                  string // Applies the configured value
	isDefault                bool
}

func (e *env) listIgnoredSettings(top *topology.Topology) (out []ignoredSetting) {
	member, isMember := top.Node(e.id)
	if !isMember {
		return nil
	}
	if zone := e.cfg.Zone; zone != member.Zone && zone != "" {
		out = append(out, ignoredSetting{
			flag:       "--zone",
			configured: zone,
			actual:     fmt.Sprintf("%q", member.Zone),
			command:    fmt.Sprintf("unkai rezone %v %s", e.id, zone),
		})
	}
	if weight := e.cfg.Weight; weight != member.Weight {
		out = append(out, ignoredSetting{
			flag:       "--weight",
			configured: fmt.Sprint(weight),
			actual:     fmt.Sprint(member.Weight),
			command:    fmt.Sprintf("unkai weigh %v %d", e.id, weight),
			isDefault:  weight == DefaultConfig().Weight,
		})
	}
	return out
}

func (s *clusterServices) warnIgnoredSettings() {
	for _, i := range s.listIgnoredSettings(s.members.Topology()) {
		s.cfg.Log.Warn("ignoring a setting that applies only when a node joins",
			"setting", i.flag+" "+i.configured, "actual", i.actual, "command", i.command,
			"hint", "run the command to apply the setting, or change the setting to the actual value")
	}
}

// checkIgnoredSettings omits a default value, which the operator may never have set.
func (s *clusterServices) checkIgnoredSettings() (out []api.Finding) {
	for _, i := range s.listIgnoredSettings(s.members.Topology()) {
		if !i.isDefault {
			const fact = "%s %s is ignored, because this node is a member with %s, until you run '%s'"
			out = append(out, finding.SettingIgnored.New(fact, i.flag, i.configured, i.actual, i.command))
		}
	}
	return append(out, s.cfg.checkClusterSettings(s.members.Topology())...)
}

// checkClusterSettings reports the given settings that apply only to a new cluster, and that differ from top.
func (c *ClusterConfig) checkClusterSettings(top *topology.Topology) (out []api.Finding) {
	add := func(setting, actual, action string) {
		const fact = "%s is ignored, because the cluster has %s, until you %s"
		out = append(out, finding.SettingIgnored.New(fact, setting, actual, action))
	}
	if c.isGiven("buckets") && c.Buckets != top.Buckets {
		add(fmt.Sprint("--buckets ", c.Buckets), fmt.Sprint(top.Buckets), "run 'unkai restore' in a new one")
	}
	if c.isGiven("auto-replace") && c.AutoReplace.Milliseconds() != top.AutoReplaceAfter {
		actual := time.Duration(top.AutoReplaceAfter) * time.Millisecond
		add(fmt.Sprint("--auto-replace ", c.AutoReplace), actual.String(), "run 'unkai auto-replace'")
	}
	r, w := top.KeyQuorum(nil)
	differs := func(flag string, configured, actual int) bool { return c.isGiven(flag) && configured != actual }
	if differs("n", c.N, top.N) || differs("r", c.R, r) || differs("w", c.W, w) {
		add(fmt.Sprintf("--n %d --r %d --w %d", c.N, c.R, c.W), fmt.Sprintf("N=%d, R=%d and W=%d", top.N, r, w),
			"run 'unkai replicas' for N and 'unkai namespace set' with an empty prefix for R and W")
	}
	return out
}

func (c *ClusterConfig) isGiven(flag string) bool { return slices.Contains(c.GivenFlags, flag) }

// checkMount reports a disk store whose fsyncs persist nothing.
func (d *localData) checkMount() []api.Finding {
	if d.cfg.Store != StoreDisk || !d.mount.IsInMemory() {
		return nil
	}
	return []api.Finding{finding.DataVolatile.New("the data directory is on %s, so a reboot deletes it", d.mount.Type)}
}
