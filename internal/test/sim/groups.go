package sim

import (
	"fmt"
	"strconv"
	"strings"

	"unkai/internal/api"
)

// With Config.Groups, the clients of the Redis and memcached ports keep their keys in a namespace with hash tags.
// This file checks that a request on several keys of a group (package hashtag) is atomic.
//
// The shared group holds two accounts, a pair of keys that expire, and the keys that port_clients.go checks for
// linearizability. Each key is therefore checked while other keys of its record change.

const (
	groupNamespace = "group:"
	sharedGroup    = groupNamespace + "{shared}"

	// transferScript moves an amount between two accounts, and returns their balances.
	transferScript = "return({redis.call('decrby',KEYS[1],ARGV[1]),redis.call('incrby',KEYS[2],ARGV[1])})"
)

// groupRequest is a pipeline on the shared group. Its last reply must have two numbers whose sum is 0. An absent
// key counts as 0.
type groupRequest struct{ action, pipeline string }

// groupRequests use $g for the shared group's prefix, and $n for a random amount.
var groupRequests = []groupRequest{
	{"transfer", "EVAL " + transferScript + " 2 $ga $gb $n"},
	{"transfer", "EVAL " + transferScript + " 2 $gb $ga $n"},
	{"transfer", "MULTI; DECRBY $ga $n; INCRBY $gb $n; EXEC"},
	{"read of a sum", "MGET $ga $gb"},
	{"read of a sum", "EVAL_RO return({redis.call('get',KEYS[1]),redis.call('get',KEYS[2])}) 2 $ga $gb"},
	// The two keys always get the same expiration time, so no read may find only one of them.
	{"write with a TTL", "EVAL redis.call('set',KEYS[1],$n,'px',200)redis.call('set',KEYS[2],-$n,'px',200)return(redis.call('mget',KEYS[1],KEYS[2])) 2 $gx $gy"},
	{"read of a sum", "MGET $gx $gy"},
}

func (sim *Simulation) createGroupNamespace() {
	sim.createNamespace(api.NamespaceRequest{Prefix: groupNamespace, HashTags: new(true)})
}

// useGroup sends one of groupRequests, and checks the sum in its reply.
func (c portClient) useGroup() {
	request := groupRequests[c.rand.IntN(len(groupRequests))]
	pipeline := strings.NewReplacer("$g", sharedGroup, "$n", strconv.Itoa(1+c.rand.IntN(1000))).Replace(request.pipeline)
	replies, ok := c.send(sharedGroup, pipeline)
	if !ok {
		return
	}
	if reply := replies[len(replies)-1]; !isBalanced(reply) {
		c.sim.fail(fmt.Errorf("%q got %s, whose sum is not 0", pipeline, reply))
	}
	c.sim.countAction(request.action)
}

// isBalanced reports whether a reply is an array of two numbers whose sum is 0.
func isBalanced(reply string) bool {
	words := strings.Fields(strings.ReplaceAll(reply, "$nil", ":0"))
	if len(words) != 4 || words[0] != "*[" {
		return false
	}
	first, firstErr := strconv.Atoi(strings.Trim(words[1], `:$"`))
	second, secondErr := strconv.Atoi(strings.Trim(words[2], `:$"`))
	return firstErr == nil && secondErr == nil && first+second == 0
}
