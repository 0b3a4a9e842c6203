package sentinel

import (
	"net"
	"slices"
	"time"
)

// A subscriber gets the events of Redis Sentinel, which this file derives from the difference between two
// views of the Directory. The channel's name is the kind of event; "sdown" means "subjectively down".

const (
	switchChannel = "+switch-master"
	downChannel   = "+sdown"
	upChannel     = "-sdown"
	// reminderInterval is how often a sentinel repeats its master while another sentinel is down.
	// It bounds how long a client keeps a wrong address from that sentinel's last message.
	reminderInterval = time.Second
)

// publishChanges sends the events that follow a view, until the connection closes. If there is no master, it
// drains the connection, so that the client tries another sentinel.
// A reminder is a +switch-master event that repeats the current master. needsReminders is set for a client that
// has seen a master on this connection. Such a client, like Jedis, follows the latest message of any sentinel.
func (c *conn) publishChanges(v view, needsReminders bool) {
	for v.hasMaster() {
		var reminder <-chan time.Time
		if needsReminders && slices.ContainsFunc(v.others, func(m member) bool { return !m.isUp() }) {
			reminder = time.After(reminderInterval)
		}
		isReminder := false
		select {
		case <-c.closed:
			return
		case <-v.changed:
		case <-reminder:
			isReminder = true
		}
		old := v
		v = c.directory.refreshView()
		if v.hasMaster() {
			c.publishDifferences(old, v, isReminder)
		}
	}
	c.StartDrain()
}

func (c *conn) publishDifferences(old, v view, isReminder bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	name := c.directory.cfg.Name
	hasSwitched := old.master.Redis != v.master.Redis
	if hasSwitched { // node-redis does not subscribe to +switch-master, so the old master is also reported as down
		c.publishEvent(downChannel, "master", name, c.formatAddress(old.master.Redis))
	}
	if hasSwitched || isReminder {
		c.publishEvent(switchChannel, name, c.formatAddress(old.master.Redis), c.formatAddress(v.master.Redis))
	}
	group := "@ " + name + " " + c.formatAddress(v.master.Redis)
	for _, m := range v.listReplicas() {
		if channel := selectChannel(old.listReplicas(), m, member.servesClients, "+slave"); channel != "" {
			address := net.JoinHostPort(c.ResolveAddress(m.Redis))
			c.publishEvent(channel, "slave", address, c.formatAddress(m.Redis), group)
		}
	}
	for _, m := range v.others {
		if channel := selectChannel(old.others, m, member.isUp, "+sentinel"); channel != "" {
			c.publishEvent(channel, "sentinel", formatRunID(m.node), c.formatAddress(m.Sentinel), group)
		}
	}
}

// selectChannel returns the event for a member's change since an earlier list, or "".
func selectChannel(earlier []member, m member, isUp func(member) bool, newChannel string) string {
	i := slices.IndexFunc(earlier, func(e member) bool {
		return e.node == m.node && e.Redis == m.Redis && e.Sentinel == m.Sentinel
	})
	switch {
	case i < 0:
		return newChannel
	case isUp(earlier[i]) == isUp(m):
		return ""
	case isUp(m):
		return upChannel
	}
	return downChannel
}

func (c *conn) formatAddress(addr string) string {
	host, port := c.ResolveAddress(addr)
	return host + " " + port
}
