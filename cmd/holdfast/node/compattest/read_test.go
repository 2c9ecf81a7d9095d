package compattest

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
	"holdfast/stock/ledger"
	"holdfast/wal"
)

// nodeFixtures are the fixtures with a data directory. The fixture "backup" has none.
var nodeFixtures = []string{
	"sqlite",   // one round of the scenario in snapshots, and one in the log after them
	"primary",  // no snapshots, and a standby in the cluster's table
	"promoted", // that standby after its promotion
	"postgres", "mysql",
}

func eachRelease(t *testing.T, test func(t *testing.T, folder string)) {
	t.Parallel()
	releases, err := os.ReadDir("testdata")
	check(t, err)
	for _, release := range releases {
		if release.IsDir() {
			t.Run(release.Name(), func(t *testing.T) { test(t, filepath.Join("testdata", release.Name())) })
		}
	}
}

func unpack(t *testing.T, folder, name string) (dir string, rec record) {
	archive, err := zip.OpenReader(filepath.Join(folder, name+".zip"))
	check(t, err)
	defer archive.Close()
	dir = t.TempDir()
	check(t, os.CopyFS(dir, archive))
	check(t, json.Unmarshal(readFile(t, dir, "record.json"), &rec))
	return dir, rec
}

func (rec record) config(t *testing.T, dir string) node.Config {
	cfg := configIn(t, dir, clockFrom(rec.Time))
	cfg.NodeID, cfg.Site = rec.NodeID, rec.Site
	cfg.World.Dial = func(context.Context, string, time.Duration) (net.Conn, error) {
		return nil, errors.New("a recorded port may belong to another program now")
	}
	return cfg
}

func TestNodeContinuesFromTheFilesOfEveryRelease(t *testing.T) {
	eachRelease(t, func(t *testing.T, folder string) {
		for _, name := range nodeFixtures {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				continueFrom(t, folder, name)
			})
		}
	})
}

func continueFrom(t *testing.T, folder, name string) {
	dir, rec := unpack(t, folder, name)
	db := databaseOf(t, name, dir)
	if db.load != nil {
		db.load(string(readFile(t, dir, "dump.sql")))
	}
	oldRows := db.rowsBesides(rec.SKU)
	cfg := rec.config(t, dir)
	cfg.Sink = db.sink
	s := start(t, cfg)
	s.checkAnswers(rec)
	order := s.sell(rec)
	s.checkFeed(rec)
	s.checkRelay(rec, dir, order)
	waittest.Until(t, "the database has both sales", func() bool {
		const query = "select id from orders where state = 'confirmed' and id in ('%s', '%s')"
		return len(db.rows(fmt.Sprintf(query, rec.Hold, order))) == 2
	})
	for query, want := range oldRows {
		if got := db.rows(query); len(want) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %v\nwant %v", query, got, want)
		}
	}
	// The directory now has files of two builds.
	check(t, s.Drain(waittest.Context(t)))
	start(t, cfg).awaitState(order, "confirmed")
}

func TestBackupOfEveryReleaseIsRestored(t *testing.T) {
	eachRelease(t, func(t *testing.T, folder string) {
		dir, rec := unpack(t, folder, "backup")
		cfg := rec.config(t, dir)
		_, err := node.Restore(t.Context(), bytes.NewReader(readFile(t, dir, "backup.tar")), cfg)
		check(t, err)
		s := start(t, cfg)
		var quotes, others []answer
		for _, a := range rec.Answers {
			if a.Request.Method == "GET" {
				expectRecovery(a.Body)
			}
			if a.Request.Path == "/v1/quotes" {
				quotes = append(quotes, a)
			} else {
				others = append(others, a)
			}
		}
		s.checkAnswers(record{Answers: others})
		s.do(asOperator("POST", "cluster/reopen", ""))
		for _, want := range quotes { // A quote offers no frozen coupon.
			waittest.Until(t, "the quote is as recorded", func() bool { return contains("body", s.ask(want.Request).Body, want.Body) == nil })
		}
		s.sell(rec)
	})
}

// expectRecovery applies the freeze of a restore to the SKUs in a recorded response.
func expectRecovery(body any) {
	object, _ := body.(map[string]any)
	switch {
	case object["skus"] != nil:
		for _, sku := range object["skus"].([]any) {
			expectRecovery(sku)
		}
	case object["frozen"] != nil:
		object["frozen"], object["recovering"] = true, true
		delete(object, "as_of_index")
	case object["available"] != nil && object["state"] != nil:
		object["state"] = "frozen"
		delete(object, "as_of_index")
	}
}

// During a rolling upgrade, replicas of two releases compare their state hashes (R24).
func TestLogOfEveryReleaseGivesItsStateHash(t *testing.T) {
	eachRelease(t, func(t *testing.T, folder string) {
		dir, rec := unpack(t, folder, "primary")
		for shard, want := range rec.Hashes {
			book := ledger.NewBook()
			check(t, wal.ReadCommands(vfs.OS{}, filepath.Join(dir, "data", "wal"), func(group uint32, index, _ uint64, data []byte) error {
				if group != shard || index > want.Index {
					return nil
				}
				p, err := ledger.DecodeProposal(data)
				check(t, err)
				at := book.Begin(p.Header, index)
				for _, c := range p.Commands {
					book.Apply(at, c)
				}
				return nil
			}))
			if got := book.Hash(); got != want.Hash {
				t.Errorf("shard %d has the hash %x, want %x: a changed rule needs a new feature level", shard, got, want.Hash)
			}
		}
	})
}

func TestOldHoldsExpireTenYearsLater(t *testing.T) {
	eachRelease(t, func(t *testing.T, folder string) {
		dir, rec := unpack(t, folder, "sqlite")
		rec.Time = rec.Time.AddDate(10, 0, 0)
		cfg := rec.config(t, dir)
		cfg.AcceptClock = cfg.World.Now().UTC().Format(time.DateOnly)
		s := start(t, cfg)
		waittest.Until(t, "no unit is held", func() bool { return s.counter(rec.SKU, "held") == 0 })
		s.placeNew(rec.SKU)
	})
}

func (s *server) checkAnswers(rec record) {
	if len(rec.Answers) == 0 {
		s.t.Fatal("the record has no responses")
	}
	for _, want := range rec.Answers {
		got := s.ask(want.Request)
		if err := errors.Join(contains("status", got.Status, want.Status), contains("body", got.Body, want.Body)); err != nil {
			s.t.Errorf("%+v:\n%v", want.Request, err)
		}
	}
	if s.t.Failed() {
		s.t.FailNow()
	}
}

func (s *server) counter(sku, name string) float64 {
	return s.do(asOperator("GET", "skus/"+sku, ""))[name].(float64)
}

func (s *server) placeNew(sku string) (order string) {
	return s.do(asShop("POST", "orders", `{"sku":"`+sku+`","user":"newcomer"}`).withKey("new"))["id"].(string)
}

// sell confirms the old hold and a new order.
func (s *server) sell(rec record) (order string) {
	before := s.counter(rec.SKU, "sold")
	order = s.placeNew(rec.SKU)
	for _, id := range []string{rec.Hold, order} {
		s.do(asShop("POST", "orders/"+id+"/confirm", `{"payment_id":"for-`+id+`"}`))
	}
	check(s.t, contains("sold", s.counter(rec.SKU, "sold"), before+2))
	return order
}

// checkFeed expects the recorded events after each cursor, and then only those of sell.
func (s *server) checkFeed(rec record) {
	const eventsOfSell = 3
	for cursor, want := range rec.Feed {
		var got map[string]any
		waittest.Until(s.t, "the feed has the old and the new events", func() bool {
			got = s.events(cursor)
			return len(got) >= len(want)+eventsOfSell
		})
		check(s.t, contains("events", got, want))
		maps.DeleteFunc(got, func(id string, _ any) bool { return want[id] != nil })
		if len(got) != eventsOfSell {
			s.t.Errorf("new events after %s: %v", cursor, got)
		}
	}
}

// checkRelay expects the interrupted message again, and then the feed up to the new order.
func (s *server) checkRelay(rec record, dir, order string) {
	var sent []message
	s.relay(dir, func(m message) bool {
		sent = append(sent, m)
		return !strings.Contains(m.Body, `"`+order+`"`)
	})
	var got, want any
	check(s.t, json.Unmarshal([]byte(sent[0].Body), &got))
	check(s.t, json.Unmarshal([]byte(rec.Webhook.Body), &want))
	check(s.t, errors.Join(contains("webhook-id", sent[0].ID, rec.Webhook.ID), contains("webhook", got, want)))
}

// contains compares JSON values. The objects in got may have additional members.
func contains(path string, got, want any) (err error) {
	switch want := want.(type) {
	case map[string]any:
		if object, ok := got.(map[string]any); ok {
			for name, value := range want {
				member, found := object[name]
				if !found {
					return fmt.Errorf("%s.%s is missing", path, name)
				}
				err = errors.Join(err, contains(path+"."+name, member, value))
			}
			return err
		}
	case []any:
		if list, ok := got.([]any); ok && len(list) == len(want) {
			for i := range want {
				err = errors.Join(err, contains(fmt.Sprintf("%s[%d]", path, i), list[i], want[i]))
			}
			return err
		}
	default:
		if got == want {
			return nil
		}
	}
	return fmt.Errorf("%s is %v, want %v", path, got, want)
}

func TestOnlyAddedMembersAreTolerated(t *testing.T) {
	var want any
	check(t, json.Unmarshal([]byte(`{"a":[{"b":1}],"c":null}`), &want))
	for text, ok := range map[string]bool{
		`{"a":[{"b":1,"new":2}],"c":null}`: true,
		`{"a":[{"b":2}],"c":null}`:         false,
		`{"a":[{"b":1},{}],"c":null}`:      false,
		`{"a":{"b":1},"c":null}`:           false,
		`{"a":[{"b":1}]}`:                  false,
	} {
		var got any
		check(t, json.Unmarshal([]byte(text), &got))
		if err := contains("body", got, want); (err == nil) != ok {
			t.Errorf("%s: %v", text, err)
		}
	}
}
