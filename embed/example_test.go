package embed_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"unkai/client"
	"unkai/embed"
)

// openTemporary opens a node in a new directory. cleanup closes the node and deletes its data.
func openTemporary() (db *embed.Node, cleanup func()) {
	dir, err := os.MkdirTemp("", "unkai-example-")
	check(err)
	db, err = embed.Open(dir, &embed.Options{RequestTimeout: 10 * time.Second})
	check(err)
	return db, func() { check(errors.Join(db.Close(), os.RemoveAll(dir))) }
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// A session expires 30 minutes after its last use. An index finds all sessions of a user.
func Example_sessionStore() {
	ctx := context.Background()
	db, cleanup := openTemporary()
	defer cleanup()
	check(db.AddIndex(ctx, "session:", "user"))

	// Log in. Add never overwrites another session.
	const idleTimeout = 30 * time.Minute
	check(db.Add(ctx, client.Item{Key: "session:f3a9", Value: []byte(`{"user":"joe"}`), TTL: idleTimeout}))

	// Load and extend the session on each request.
	session, err := db.Get(ctx, "session:f3a9")
	check(err)
	check(db.Touch(ctx, session.Key, idleTimeout))
	fmt.Printf("%s\n", session.Value)

	// Log the user out on all devices.
	for session, err := range db.Find(ctx, "session:", "user=joe") {
		check(err)
		check(db.Delete(ctx, session.Key))
	}
	_, err = db.Get(ctx, "session:f3a9")
	fmt.Println("logged out:", errors.Is(err, client.ErrNotFound))
	// Output:
	// {"user":"joe"}
	// logged out: true
}

// Add creates a counter once, and Incr changes it atomically.
func Example_counter() {
	ctx := context.Background()
	db, cleanup := openTemporary()
	defer cleanup()

	if err := db.Add(ctx, client.Item{Key: "visits", Value: []byte("0")}); !errors.Is(err, client.ErrConflict) {
		check(err)
	}
	for range 2 {
		visits, err := db.Incr(ctx, "visits", 1)
		if errors.Is(err, client.ErrInDoubt) {
			continue // A retry could count the visit twice
		}
		check(err)
		fmt.Println(visits)
	}
	// Output:
	// 1
	// 2
}

// An always-writable cart accepts writes on both sides of a network partition, and keeps the
// conflicting values as siblings. Update passes all siblings to a function that merges them.
func Example_cart() {
	ctx := context.Background()
	db, cleanup := openTemporary()
	defer cleanup()
	check(db.SetNamespace(ctx, "cart:", 1, 1))

	for _, product := range []string{"tea", "milk"} {
		cart, err := db.Update(ctx, "cart:joe", func(siblings []client.Item) (client.Item, error) {
			products := []string{product}
			for _, sibling := range siblings {
				products = append(products, strings.Fields(string(sibling.Value))...)
			}
			slices.Sort(products)
			return client.Item{Value: []byte(strings.Join(slices.Compact(products), " "))}, nil
		})
		check(err)
		fmt.Printf("%s\n", cart.Value)
	}
	// Output:
	// tea
	// milk tea
}
