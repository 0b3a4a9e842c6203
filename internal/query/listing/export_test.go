package listing

import (
	"context"

	"unkai"
)

func (l *Lister) FetchDigests(ctx context.Context, b unkai.Bucket, level int) (Digests, error) {
	out, _, err := l.fetchDigests(ctx, b, level, BackupID{})
	return out, err
}
