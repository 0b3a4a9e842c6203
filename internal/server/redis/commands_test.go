package redis

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/server/frontend"
)

func TestCommandsOfApplications(t *testing.T) {
	c := newTestServer(t).dial()
	c.Want("SADD a 1 2; SADD b 2 3; SUNION a none b", `*[ $"1" $"2" $"3" ]`)
	c.Want("SET k value; SUNION a k", "-WRONGTYPE...")
	c.Want("MEMORY USAGE k SAMPLES 0", ":6")
	c.Want("MEMORY USAGE none", "$nil")
	c.Want("MEMORY USAGE k x", "-ERR syntax error")
	c.Want("MEMORY USAGE", "-ERR wrong number...")
	c.Want("HSET h f v; HRANDFIELD h", `$"f"`)
	c.Want("HRANDFIELD h -2 WITHVALUES", `*[ $"f" $"v" $"f" $"v" ]`)
	c.Want("WAIT 0 0", ":0")
	c.Want("WAIT 0 -1", "-ERR timeout is negative")
	c.Want("LPOS none a RANK -9223372036854775808", "-ERR value is out of range...")
	if info := c.Do("INFO", "memory"); !strings.Contains(info, "maxmemory_policy:noeviction") {
		t.Errorf("INFO is %s", info)
	}
}

func TestCollectionNearTheLimitCausesAWarning(t *testing.T) {
	s := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.MaxValueLen = 1000 })
	c := s.dial()
	value := strings.Repeat("v", 400)
	for _, step := range [][2]string{
		{"APPEND s " + value + value, "[]"},
		{"HSET h a " + value, "[]"},
		{"HSET h b " + value, "has reached 80% of --max-value"},
		{"HDEL h a", "[]"},
	} {
		c.Want(step[0], ":...")
		if got := fmt.Sprint(s.front.ListFindings()); !strings.Contains(got, step[1]) {
			t.Errorf("%.10s: got %s", step[0], got)
		}
	}
}
