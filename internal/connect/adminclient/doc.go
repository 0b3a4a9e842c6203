// Package adminclient is the client of the HTTP API that package admin serves.
//
// A route is a typed constant, as in Jobs.Get(ctx, client), or a method of Client. Most return the decoded response
// and the raw JSON. A command prints the latter for --json, so that keys from a newer node reach the user.
//
// Package api defines the responses and their terms. login.go guards a [Login] when a command moves to another
// node.
//
// The deadline of the context limits a request. Without one, ReadTimeout or ChangeTimeout applies,
// except to GetKey, SetKey, DeleteKey, DeletePrefix and OpenBackup.
// Client never retries. Failover and Poll follow a long operation while nodes fail.
//
// Errors tell the operator what to check, and name the flags of the CLI. errcode.Of returns the code
// of an error response.
package adminclient
