package topology

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/access"
)

func newUser(name string, perms access.Permission) User {
	return User{Name: name, Permissions: perms, PasswordHash: "$"}
}

// Requiring authentication or removing a user must leave a user who can undo it.
func TestOperatorsCannotBeLockedOut(t *testing.T) {
	top := newNamespaceCluster(t, 1)
	top = mustSeal(t)(top.SetUser(newUser("app", access.Read)))
	certOnly := newUser("cert", access.Operate)
	certOnly.PasswordHash = ""
	top = mustSeal(t)(top.SetUser(certOnly))
	if _, err := top.SetAuthRequired(true); !errors.Is(err, ErrNoOperator) {
		t.Errorf("requiring authentication without an operator: got %v, want ErrNoOperator", err)
	}
	top = mustSeal(t)(top.SetUser(newUser("ops", access.Operate)))
	top = mustSeal(t)(top.SetAuthRequired(true))
	if _, err := top.RemoveUser("ops"); !errors.Is(err, ErrLastOperator) {
		t.Errorf("the last operator is removed: %v", err)
	}
	if _, err := top.SetUser(newUser("ops", access.Read)); !errors.Is(err, ErrLastOperator) {
		t.Errorf("the last operator may only read: %v", err)
	}
	top = mustSeal(t)(top.RemoveUser("app"))
	top = mustSeal(t)(top.SetAuthRequired(false))
	top = mustSeal(t)(top.RemoveUser("ops"))
	top = mustSeal(t)(top.RemoveUser("cert"))
	if _, err := top.RemoveUser("ops"); !errors.Is(err, ErrNoUser) || top.Users != nil {
		t.Errorf("%v, %+v", err, top.Users)
	}
}

// A user change leaves earlier topologies untouched and is carried by a delta.
func TestUserChangesAreCopiedAndEncoded(t *testing.T) {
	first := newNamespaceCluster(t, 1)
	first = mustSeal(t)(first.SetUser(newUser("b", access.Read)))
	second := mustSeal(t)(first.SetUser(newUser("a", access.Write)))
	third := mustSeal(t)(second.SetUser(newUser("b", access.Monitor)))
	if len(first.Users) != 1 || second.User("b").Permissions != access.Read || third.User("b").Permissions != access.Monitor {
		t.Errorf("%+v, %+v, %+v", first.Users, second.Users, third.Users)
	}
	got, err := first.ApplyDelta(third.EncodeDelta(&first))
	if err != nil || len(got.Users) != 2 || got.User("a").Permissions != access.Write || got.User("c") != nil {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestUserValidation(t *testing.T) {
	top := newNamespaceCluster(t, 1)
	for _, name := range []string{"", "@node", "a b", "a:b", "a\n", "a\x00", "\xff", "a\u00a0b", strings.Repeat("a", 65)} {
		if _, err := top.SetUser(newUser(name, access.Read)); err == nil {
			t.Errorf("accepted username %q", name)
		}
	}
	for _, name := range []string{"app", "キー", "a@b.example", "0"} {
		if _, err := top.SetUser(newUser(name, access.Read)); err != nil {
			t.Error(err)
		}
	}
	for _, prefix := range []string{"", "a b", "a\r\n", strings.Repeat("a", 251)} {
		u := newUser("app", access.Read)
		u.Prefixes = [][]byte{[]byte(prefix)}
		if _, err := top.SetUser(u); err == nil {
			t.Errorf("accepted prefix %q", prefix)
		}
	}
	if _, err := top.SetUser(newUser("app", 0)); err == nil {
		t.Error("accepted a user without permissions")
	}
}

func TestMaxUsersFitInHead(t *testing.T) {
	top := newNamespaceCluster(t, 1)
	for i := range MaxUsers {
		u := newUser(fmt.Sprintf("%0*d", maxUsernameLen, i), access.Read|access.Write|access.Monitor|access.Operate)
		u.PasswordHash = strings.Repeat("$", maxPasswordHashLen)
		for range maxPrefixes {
			u.Prefixes = append(u.Prefixes, []byte(strings.Repeat("p", maxPrefixBytes/maxPrefixes)))
		}
		top.Users = append(top.Users, u)
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	if got, err := Decode(top.Encode()); err != nil || len(got.Users) != MaxUsers {
		t.Error(err)
	}
	if size := len(top.seal.head); size > maxHeadSize/2 {
		t.Errorf("the head is %d bytes, more than half of its limit", size)
	}
	if _, err := top.SetUser(newUser("more", access.Read)); err == nil {
		t.Error("added more than MaxUsers users")
	}
}
