//go:build !linux && !darwin

package restore

import "errors"

func readFreeSpace(string) (int64, error) { return 0, errors.ErrUnsupported }
