package auth

import (
	"fmt"

	"golang.org/x/crypto/bcrypt"
)

const (
	// hashLen is the length of every bcrypt hash.
	hashLen = 60
	// maxCost keeps an imported hash from making each login attempt take many seconds.
	maxCost = 14
)

// ValidateHash returns an error unless hash has the length and header of a bcrypt hash, up to maxCost.
// It checks the hashes that come from outside, in a request to add a user or in a file of users.
func ValidateHash(hash string) error {
	if cost, err := bcrypt.Cost([]byte(hash)); err != nil || len(hash) != hashLen || cost > maxCost {
		return fmt.Errorf("invalid password hash: must be a bcrypt hash with a cost of at most %d", maxCost)
	}
	return nil
}
