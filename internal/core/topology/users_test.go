package topology

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/access"
)

func user(name string, can access.Permission) User {
	return User{Name: name, Grant: access.Grant{Permissions: can}, PasswordHash: "$"}
}

// Whoever requires names, or takes a user away: somebody is left who can change that.
func TestNobodyLocksEverybodyOut(t *testing.T) {
	top := named(t, 1)
	top = sealed(t)(top.SetUser(user("app", access.Read)))
	without := user("cert", access.Operate)
	without.PasswordHash = ""
	top = sealed(t)(top.SetUser(without))
	if _, err := top.SetAuthRequired(true); !errors.Is(err, ErrNoOperator) {
		t.Errorf("names are required, and nobody can operate: %v", err)
	}
	top = sealed(t)(top.SetUser(user("ops", access.Operate)))
	top = sealed(t)(top.SetAuthRequired(true))
	if _, err := top.RemoveUser("ops"); !errors.Is(err, ErrLastOperator) {
		t.Errorf("the last operator is removed: %v", err)
	}
	if _, err := top.SetUser(user("ops", access.Read)); !errors.Is(err, ErrLastOperator) {
		t.Errorf("the last operator may only read: %v", err)
	}
	top = sealed(t)(top.RemoveUser("app"))
	top = sealed(t)(top.SetAuthRequired(false))
	top = sealed(t)(top.RemoveUser("ops"))
	top = sealed(t)(top.RemoveUser("cert"))
	if _, err := top.RemoveUser("ops"); !errors.Is(err, ErrNoUser) || top.Users != nil {
		t.Errorf("%v, %+v", err, top.Users)
	}
}

// A change of the users is seen in the next topology alone, and arrives everywhere.
func TestUsersTravel(t *testing.T) {
	first := named(t, 1)
	first = sealed(t)(first.SetUser(user("b", access.Read)))
	second := sealed(t)(first.SetUser(user("a", access.Write)))
	third := sealed(t)(second.SetUser(user("b", access.Monitor)))
	if len(first.Users) != 1 || second.User("b").Permissions != access.Read || third.User("b").Permissions != access.Monitor {
		t.Errorf("%+v, %+v, %+v", first.Users, second.Users, third.Users)
	}
	got, err := first.ApplyDelta(third.EncodeDelta(&first))
	if err != nil || len(got.Users) != 2 || got.User("a").Permissions != access.Write || got.User("c") != nil {
		t.Errorf("%+v, %v", got, err)
	}
}

// The earlier release does not know users, and would lose them.
func TestUsersOfTheEarlierRelease(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	if _, err := top.SetUser(user("app", access.Read)); !errors.Is(err, ErrUsersUnsupported) {
		t.Errorf("%v", err)
	}
	top.Users = []User{user("app", access.Read)}
	if err := top.Seal(); !errors.Is(err, ErrUsersUnsupported) {
		t.Errorf("%v", err)
	}
}

func TestUsersAreChecked(t *testing.T) {
	top := named(t, 1)
	for _, name := range []string{"", "@node", "a b", "a:b", "a\n", "a\x00", "\xff", "a\u00a0b", strings.Repeat("a", 65)} {
		if _, err := top.SetUser(user(name, access.Read)); err == nil {
			t.Errorf("a user is called %q", name)
		}
	}
	for _, name := range []string{"app", "キー", "a@b.example", "0"} {
		if _, err := top.SetUser(user(name, access.Read)); err != nil {
			t.Error(err)
		}
	}
	for _, prefix := range []string{"", "a b", "a\r\n", strings.Repeat("a", 251)} {
		u := user("app", access.Read)
		u.Prefixes = [][]byte{[]byte(prefix)}
		if _, err := top.SetUser(u); err == nil {
			t.Errorf("%q is a prefix", prefix)
		}
	}
	if _, err := top.SetUser(user("app", 0)); err == nil {
		t.Error("a user may do nothing")
	}
}

// As many users as there can be, each with as much as it can have, still travel.
func TestAsManyUsersAsThereCanBe(t *testing.T) {
	top := named(t, 1)
	for i := range MaxUsers {
		u := user(fmt.Sprintf("%0*d", maxUserName, i), access.Read|access.Write|access.Monitor|access.Operate)
		u.PasswordHash = strings.Repeat("$", maxHash)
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
	if size := len(top.seal.head); size > maxHead/2 {
		t.Errorf("they take %d bytes, and little is left for all else", size)
	}
	if _, err := top.SetUser(user("more", access.Read)); err == nil {
		t.Error("there are too many")
	}
}
