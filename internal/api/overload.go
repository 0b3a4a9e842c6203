package api

import "strings"

// Overload describes a process that gets more requests than it can serve.
type Overload struct {
	// Resource is the probable limit: "cpu", "disk" or "memory", or "nodes" at a gateway.
	Resource string `json:"resource"`
	// Clients lists the hosts, nodes and gateways that send the most work, the busiest first.
	Clients []string `json:"clients"`
}

// Describe returns the limit and the busiest clients.
func (o *Overload) Describe() string {
	text := "requests wait or are rejected; the limit is: " + o.Resource
	if len(o.Clients) > 0 {
		text += "; busiest clients: " + strings.Join(o.Clients, ", ")
	}
	return text
}
