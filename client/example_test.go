package client_test

import (
	"context"
	"errors"
	"fmt"

	"unkai/client"
)

// Package embed has runnable examples of a session store, a counter and a cart. They work in the
// same way with the Client that Dial returns.
func ExampleDial() {
	ctx := context.Background()
	db, err := client.Dial(ctx, []string{"db1:11211", "db2:11211"}, client.Options{})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = db.Close() }()

	switch visits, err := db.Incr(ctx, "visits", 1); {
	case err == nil:
		fmt.Println(visits)
	case errors.Is(err, client.ErrInDoubt):
		fmt.Println("the counter may have changed:", err)
	default:
		fmt.Println("the counter has not changed:", err)
	}
}
