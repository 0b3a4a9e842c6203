package redis

import (
	"bytes"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// A procedure changes one record, and a connection keeps the steps on one record in order. A record ID
// identifies that record in this process. It has one of two forms:
//
//   - The stored key, without a gateway's prefix, if the key has its own record.
//   - groupIDPrefix and the name of the group, if the key's namespace has hash tags. The name is complete,
//     so a gateway does not add its prefix.

// groupIDPrefix starts no stored key, because rediskey reserves it.
const groupIDPrefix = rediskey.ReservedPrefix + "group:"

// recordID returns the ID of the record that holds a stored key.
func (s *Server) recordID(key []byte) []byte {
	top := s.Topology()
	if !top.HasHashTags() {
		return key
	}
	name := top.GroupOf(s.addKeyPrefix(key))
	if name == nil {
		return key
	}
	return slices.Concat([]byte(groupIDPrefix), name)
}

func isGroupID(id []byte) bool { return bytes.HasPrefix(id, []byte(groupIDPrefix)) }

// addressRecord makes op refer to the whole record with this ID.
func addressRecord(op *kv.Op, id []byte) {
	op.Key, op.WholeGroup = bytes.CutPrefix(id, []byte(groupIDPrefix))
}

// clusterKey returns the key by which the topology knows a stored key or a record ID.
func (s *Server) clusterKey(id []byte) []byte {
	if name, isGroup := bytes.CutPrefix(id, []byte(groupIDPrefix)); isGroup {
		return name
	}
	return s.addKeyPrefix(id)
}

// findGroup returns the record ID of the group that holds all these keys of the current database, or nil if
// there is no such group. It does not check permissions.
func (c *conn) findGroup(names ...[]byte) (id []byte) {
	if !c.s.Topology().HasHashTags() {
		return nil
	}
	for _, name := range names {
		key, err := rediskey.EncodeUnder(c.s.KeyPrefix, c.db, name)
		if err != nil {
			return nil
		}
		own := c.s.recordID(key)
		if !isGroupID(own) || (id != nil && !bytes.Equal(own, id)) {
			return nil
		}
		id = own
	}
	return id
}

// planInGroup checks a command with several keys. It returns the record ID of the group that holds them all,
// or an error. It returns neither if the keys have different records.
func (c *conn) planInGroup(cmd *rediscmd.Command, args [][]byte) (id []byte, failure resp.Value) {
	if !c.s.Topology().HasHashTags() {
		return nil, resp.Null
	}
	names := cmd.KeyNames(args)
	id = c.findGroup(names...)
	if id == nil {
		return nil, resp.Null
	}
	for _, name := range names {
		if _, failure := c.resolveKey(name, cmd.Permission); failure.IsError() {
			return nil, failure
		}
	}
	return id, resp.Null
}
