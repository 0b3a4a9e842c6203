package system

import (
	"context"

	"github.com/redis/rueidis"

	"unkai/bench/internal/wire"
)

// Scanner lists the keys of a server's first node with SCAN.
type Scanner struct{ client rueidis.Client }

// NewScanner connects to the Redis port.
func (s *Server) NewScanner() (*Scanner, error) {
	client, err := rueidis.NewClient(redisOptions(s.Addr(0, wire.Redis)))
	return &Scanner{client}, err
}

// CountKeys follows the cursor to the end, and returns the number of keys in all pages.
func (s *Scanner) CountKeys(ctx context.Context) (keys int, _ error) {
	const pageSize = 1000
	for cursor := uint64(0); ; {
		page, err := s.client.Do(ctx, s.client.B().Scan().Cursor(cursor).Count(pageSize).Build()).AsScanEntry()
		keys += len(page.Elements)
		if err != nil || page.Cursor == 0 {
			return keys, err
		}
		cursor = page.Cursor
	}
}

// Close implements io.Closer.
func (s *Scanner) Close() error {
	s.client.Close()
	return nil
}
