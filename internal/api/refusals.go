package api

import (
	"fmt"
	"strings"

	"unkai/internal/base/humanize"
)

// MaxRedisProblems limits RedisProblems and RedisRefusals in a Node or GatewayReport. Further entries are omitted.
const MaxRedisProblems = 5

// Refusal counts the requests that a process has refused for one reason, although Redis would serve them.
type Refusal struct {
	// Command is in lower case, such as "mset" or "client|list". It is "other" if the name is not recorded.
	Command string `json:"command"`
	Reason  string `json:"reason"`
	Remedy  string `json:"remedy"`
	Count   int64  `json:"count"`
	// SecondsAgo is the age of the latest request.
	SecondsAgo float64 `json:"seconds_ago"`
}

// Describe returns the command, the reason and the count.
func (r *Refusal) Describe() string {
	command := strings.ToUpper(strings.ReplaceAll(r.Command, "|", " "))
	return fmt.Sprintf("Redis %s (%s), %s", command, r.Reason, humanize.Plural(int(r.Count), "time"))
}
