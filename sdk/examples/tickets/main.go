// Command tickets is the consumer of docs/guides/feed.md. It keeps a table of tickets in shop.db.
//
//	tickets follow ADMIN_ADDRESS
//	tickets receive LISTEN_ADDRESS SECRET_FILE
package main

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	_ "modernc.org/sqlite"

	"holdfast/client"
)

func main() { log.Fatal(run(os.Args[1:])) }

func run(args []string) error {
	db, err := sql.Open("sqlite", "shop.db?_pragma=busy_timeout(10000)")
	if err != nil {
		return err
	}
	defer db.Close()
	switch {
	case len(args) == 2 && args[0] == "follow":
		return follow(db, args[1])
	case len(args) == 3 && args[0] == "receive":
		return serve(db, args[1], args[2])
	}
	return errors.New("usage: tickets follow ADMIN_ADDRESS, or tickets receive LISTEN_ADDRESS SECRET_FILE")
}

func follow(db *sql.DB, address string) error {
	holdfast, err := client.New(client.Config{AdminAddr: address, APIKey: os.Getenv("HOLDFAST_API_KEY")})
	if err != nil {
		return err
	}
	var q client.FeedQuery
	if err := db.QueryRow(`select cursor from position`).Scan(&q.Cursor); err != nil {
		return err
	}
	return holdfast.Follow(context.Background(), q, func(page client.FeedPage) error { return apply(db, page) })
}

func serve(db *sql.DB, address, secretFile string) error {
	secret, err := os.ReadFile(secretFile)
	if err != nil {
		return err
	}
	// maxBodyBytes leaves room above the relay's largest page, which is 4 MiB by default.
	const maxBodyBytes = 8 << 20
	handler := http.MaxBytesHandler(receive(db, string(secret)), maxBodyBytes)
	return (&http.Server{Addr: address, Handler: handler, ReadTimeout: 15 * time.Second}).ListenAndServe()
}

var errCursor = errors.New("page does not follow the stored cursor")

func apply(db *sql.DB, page client.FeedPage) error {
	tx, err := db.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	err = tx.QueryRow(`update position set cursor = $1 where cursor in ($2, 'start') returning 1`,
		page.NextCursor, page.Cursor).Scan(new(int))
	if errors.Is(err, sql.ErrNoRows) {
		if tx.QueryRow(`select 1 from position where cursor = $1`, page.NextCursor).Scan(new(int)) != nil {
			return errCursor
		}
		return nil // a repetition
	}
	for _, e := range page.Events {
		if err == nil && e.Type == "order.confirmed" {
			err = issueTickets(tx, e)
		}
	}
	if err != nil {
		return err
	}
	return tx.Commit()
}

// issueTickets stores a ticket for each line of an order. A seat is a variant of the concert.
func issueTickets(tx *sql.Tx, e client.Event) error {
	o, err := e.OrderData()
	if err != nil {
		return err
	}
	for i, line := range o.Lines {
		if line.Kind != client.KindGoods {
			continue // A coupon or a gift is not a seat.
		}
		_, err := tx.Exec(`insert into tickets values ($1, $2, $3, $4) on conflict do nothing`,
			o.Order, i, line.Variant, o.User)
		if err != nil {
			return err
		}
	}
	return nil
}

func receive(db *sql.DB, secret string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var page client.FeedPage
		body, err := io.ReadAll(r.Body)
		if err == nil {
			page, err = client.VerifyWebhook(secret, r.Header, body)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if err := apply(db, page); errors.Is(err, errCursor) {
			var stored string
			if db.QueryRow(`select cursor from position`).Scan(&stored) == nil {
				w.Header().Set("Holdfast-Cursor", stored)
			}
			http.Error(w, err.Error(), http.StatusConflict)
		} else if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
}
