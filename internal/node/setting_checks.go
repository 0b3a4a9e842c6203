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

func (s *clusterServices) warnIgnoredSettings() {
	for _, f := range s.checkIgnoredSettings() {
		s.cfg.Log.Warn("ignoring a setting that applies only to a new node or cluster",
			"details", f.Fact, "hint", "remove the setting, or apply it with the command in the details")
	}
}

// checkIgnoredSettings reports the settings that apply only to a new node or cluster, and that differ from the
// topology. It omits a default value, which the operator may never have set.
func (s *clusterServices) checkIgnoredSettings() (out []api.Finding) {
	add := func(setting, actual, command string) {
		const fact = "%s is ignored, because this node is a member with %s, until you run '%s'"
		out = append(out, finding.SettingIgnored.New(fact, setting, actual, command))
	}
	top := s.members.Topology()
	member, isMember := top.Node(s.id)
	if zone := s.cfg.Zone; isMember && zone != member.Zone && zone != "" {
		add("--zone "+zone, fmt.Sprintf("%q", member.Zone), fmt.Sprintf("unkai rezone %v %s", s.id, zone))
	}
	if weight := s.cfg.Weight; isMember && weight != member.Weight && weight != DefaultConfig().Weight {
		add(fmt.Sprint("--weight ", weight), fmt.Sprint(member.Weight), fmt.Sprintf("unkai weigh %v %d", s.id, weight))
	}
	return append(out, s.cfg.checkClusterSettings(top)...)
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
