package provision

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"unkai/internal/security/certs"
)

// This file maintains the lists of node and gateway hosts that 'unkai init' keeps between its runs. Each
// host gets a folder of its name, so a name must also be safe as a path.

// The DNS names that identify the certificates of nodes and gateways.
const (
	nodeName    = certs.NodeName
	gatewayName = "gateway." + nodeName
)

// maxHostName is the limit of DNS, in bytes.
const maxHostName = 253

// hostName matches a DNS name in lower case.
var hostName = regexp.MustCompile(`^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?\.)*[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$`)

// endsWithNumber matches a mistyped IP address, which hostName would accept.
var endsWithNumber = regexp.MustCompile(`(^|\.)\d+$`)

// reservedNames cannot be hosts, because they name another file or a role.
var reservedNames = []string{
	OperatorFile, stateFile, caCertFile, caKeyFile, adminLogin, backupLogin, prometheusPath, nodeName, gatewayName,
}

// parseHosts returns hosts in canonical form. flag names the list in errors.
func parseHosts(flag string, hosts []string) ([]string, error) {
	var out []string
	for _, given := range hosts {
		host := strings.ToLower(strings.TrimSuffix(strings.TrimSpace(given), "."))
		ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
		switch {
		case err == nil && (ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != ""):
			return nil, invalidf("%s: %q is not the address of one host", flag, given)
		case err == nil:
			host = ip.Unmap().String()
		case len(host) > maxHostName || !hostName.MatchString(host) || endsWithNumber.MatchString(host):
			return nil, invalidf("%s: %q is not a valid host: must be a DNS name or an IP address, without a port",
				flag, given)
		case slices.Contains(reservedNames, host):
			return nil, invalidf("%s: the name %q is reserved: use the host's full name or its IP address", flag, given)
		}
		if slices.Contains(out, host) {
			return nil, invalidf("%s: %s is listed twice", flag, host)
		}
		out = append(out, host)
	}
	return out, nil
}

// selectHosts applies the request to the state.
func (r *run) selectHosts() error {
	// The state's hosts become paths, so they are validated too.
	if _, err := parseHosts(r.pathOf(stateFile), slices.Concat(r.state.Nodes, r.state.Gateways)); err != nil {
		return err
	}
	r.earlier = state{Nodes: slices.Clone(r.state.Nodes), Gateways: slices.Clone(r.state.Gateways)}
	nodes, err := parseHosts("nodes", r.Nodes)
	if err != nil {
		return err
	}
	gateways, err := parseHosts("gateways", r.Gateways)
	if err != nil {
		return err
	}
	removed, err := parseHosts("remove", r.Remove)
	if err != nil {
		return err
	}
	for _, host := range removed {
		if slices.Contains(nodes, host) || slices.Contains(gateways, host) {
			return invalidf("remove: %s is also added", host)
		}
		if err := r.removeHost(host); err != nil {
			return err
		}
	}
	r.warnAboutHosts("node", r.state.Nodes, nodes)
	r.warnAboutHosts("gateway", r.state.Gateways, gateways)
	r.state.Nodes = appendMissing(r.state.Nodes, nodes)
	r.state.Gateways = appendMissing(r.state.Gateways, gateways)
	if r.FlushPrefix != nil {
		r.state.FlushPrefix = *r.FlushPrefix
	}
	return r.checkHosts()
}

// warnAboutHosts reports the likely mistakes in the hosts that a run names. A run only adds hosts. A list that repeats
// some of the earlier ones was probably meant to replace them.
func (r *run) warnAboutHosts(role string, earlier, named []string) {
	omitted := slices.DeleteFunc(slices.Clone(earlier), func(host string) bool { return slices.Contains(named, host) })
	if len(omitted) > 0 && len(omitted) < len(earlier) {
		list := strings.Join(omitted, ",")
		r.warnf("the settings still have the %s %s from an earlier run: "+
			"if that is a mistake, run 'unkai init %s --remove %s'", role, list, r.Dir, list)
	}
	for _, host := range named {
		if strings.Contains(host, "_") && role == "node" {
			r.warnf("Java and some other TLS clients reject the underscore in %s: "+
				"name the host with a hyphen or by its IP address, and add '--remove %s' to that run", host, host)
		}
	}
}

func (r *run) removeHost(host string) error {
	if !slices.Contains(r.state.Nodes, host) && !slices.Contains(r.state.Gateways, host) {
		return invalidf("remove: %s is not a host of %s", host, r.Dir)
	}
	isHost := func(h string) bool { return h == host }
	r.state.Nodes = slices.DeleteFunc(r.state.Nodes, isHost)
	r.state.Gateways = slices.DeleteFunc(r.state.Gateways, isHost)
	r.warnf("the certificate of %s stays valid until it expires: delete %s, and erase the host's copy",
		host, r.pathOf(host))
	return nil
}

func (r *run) checkHosts() error {
	if len(r.state.Nodes) == 0 {
		return invalidf("nodes: at least one host is required, as in --nodes db1,db2,db3")
	}
	for _, host := range r.state.Gateways {
		if slices.Contains(r.state.Nodes, host) {
			return invalidf("gateways: %s is also a node, and both use the same ports: applications on that host can connect to its node",
				host)
		}
	}
	if r.DefaultUser != nil && len(r.state.Gateways) == 0 {
		return invalidf("default-user: applies only to gateways: name their hosts with --gateways")
	}
	if len(r.state.Nodes) < 3 {
		r.warnf("a cluster needs three nodes to tolerate a failure")
	}
	return nil
}

func appendMissing(list, hosts []string) []string {
	for _, host := range hosts {
		if !slices.Contains(list, host) {
			list = append(list, host)
		}
	}
	return list
}
