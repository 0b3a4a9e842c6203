package redis

import (
	"errors"
	"slices"
	"strconv"

	"unkai/internal/core/kv"
	"unkai/internal/core/resp"
)

// This file reads a value whose reply would take too much of the source's free memory.

const (
	// The limits of the members in one piece. The estimate is an average, so the upper limit bounds the reply for a
	// run of larger members. Without an estimate, a piece has the lower limit.
	minMembersPerPiece = 1
	maxMembersPerPiece = 128
)

var errLacksMemory = errors.New("its members exceed the source's free memory: raise maxmemory there")

// readInPieces sets key.Record or key.Err, like readChunk.
func (c *Client) readInPieces(key *Key) (err error) {
	var value resp.Value
	if key.Kind == kindString {
		value, err = c.readStringInPieces(key)
	} else {
		value, err = c.readMembersInPieces(key)
	}
	if errors.Is(err, errLacksMemory) || (err != nil && !isFatal(err)) {
		key.Err = err
		return nil
	}
	if err != nil {
		return err
	}
	c.queueExpiry(key)
	return c.finishRecord(key, value)
}

func (c *Client) readStringInPieces(key *Key) (resp.Value, error) {
	value, step := make([]byte, 0, key.length), c.pacing.chunkBytes()
	for start := int64(0); start < key.length; start += step {
		piece, err := c.conn.do("GETRANGE", key.Name, formatInt(start), formatInt(start+step-1))
		if err != nil {
			return resp.Null, err
		}
		value = append(value, piece.Bytes...)
	}
	return resp.Bulk(value), nil
}

// readMembersInPieces returns what the type's readCommand would. It drops the members that a scan repeats. It fails if
// even one member exceeds the source's free memory, unless the source already evicts keys (isFullCache). More memory
// would not help such a source, because its clients would fill it.
func (c *Client) readMembersInPieces(key *Key) (resp.Value, error) {
	memberSize := key.size/max(key.length, 1) + 1
	count := min(max(c.pacing.chunkBytes()/memberSize, minMembersPerPiece), maxMembersPerPiece)
	if key.size == unknownSize {
		count = minMembersPerPiece
	} else if !c.pacing.fitsElement(memberSize) && !c.info.isFullCache() {
		return resp.Null, errLacksMemory
	}
	width := 1 // The elements of a reply for each member
	if key.Kind == "hash" || key.Kind == "zset" {
		width = 2
	}
	all, seen, size := resp.Array(), map[string]bool{}, 0
	for position := FirstCursor; position != ""; {
		piece, next, err := c.readPiece(key, position, count)
		if err != nil {
			return resp.Null, err
		}
		for member := range slices.Chunk(piece, width) {
			if name := string(member[0].Bytes); key.Kind != "list" {
				if seen[name] {
					continue
				}
				seen[name] = true
			}
			all.Elems = append(all.Elems, member...)
			for i := range member {
				size += len(member[i].Bytes)
			}
		}
		if size > kv.MaxValueLen || len(all.Elems) > width*maxMembers {
			return resp.Null, errTooLarge
		}
		position = next
	}
	return all, nil
}

// readPiece reads about count members from a cursor or an index. next is empty after the last piece.
func (c *Client) readPiece(key *Key, position string, count int64) (piece []resp.Value, next string, err error) {
	kind := supportedKinds[key.Kind]
	if kind.scanCommand == "" {
		start, _ := strconv.ParseInt(position, 10, 64) // This function has formatted it
		command := slices.Insert(slices.Clone(kind.readCommand), 1, key.Name)
		command[2], command[3] = position, formatInt(start+count-1)
		reply, err := c.conn.do(command...)
		if start+count < key.length {
			next = formatInt(start + count)
		}
		return reply.Elems, next, err
	}
	reply, err := c.conn.do(kind.scanCommand, key.Name, position, "COUNT", formatInt(count))
	if err != nil {
		return nil, "", err
	}
	if len(reply.Elems) != 2 {
		return nil, "", errNotRESP
	}
	if cursor := string(reply.Elems[0].Bytes); cursor != FirstCursor {
		next = cursor
	}
	return reply.Elems[1].Elems, next, nil
}

func formatInt(n int64) string { return strconv.FormatInt(n, 10) }
