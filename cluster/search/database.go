package search

import (
	"context"
	"errors"
	"fmt"
	"time"

	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// Database reaches the stored orders of all shards. A SQLite file has only the shards of its node,
// so the steps for other shards go to other nodes.
type Database struct {
	Local   *storage.Flusher
	ShardOf func(stock.Partition) uint32
	// Peers returns the addresses of the other reachable nodes, by node ID.
	Peers func() map[string]string
	Call  peer.SendFunc
}

// ServePeer is the handler of peer.KindSearch.
func (d *Database) ServePeer(ctx context.Context, r peer.Request) ([]byte, error) {
	var step storage.Search
	if err := peer.Strict.Unmarshal(r.Body, &step); err != nil {
		return nil, fmt.Errorf("%w: %w", stock.ErrNotExecuted, err)
	}
	result, err := d.Local.Search(ctx, &step)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", stock.ErrNotExecuted, err)
	}
	codec := stock.NewEncoder(nil)
	codeResult(codec, &result)
	return codec.Bytes(), codec.Err()
}

func codeResult(codec *stock.Codec, r *storage.SearchResult) {
	codec.Text(&r.Next, stock.MaxOrderIDChars)
	for i := range stock.Slice(codec, &r.Orders, stock.MaxPageSize) {
		codec.Order(&r.Orders[i])
	}
}

// search runs a step on the first node that has its partitions.
func (d *Database) search(ctx context.Context, step *storage.Search) (storage.SearchResult, error) {
	result, failures := d.Local.Search(ctx, step)
	if !errors.Is(failures, storage.ErrNotSearchable) {
		return result, failures
	}
	request, err := peer.Strict.Marshal(step)
	if err != nil {
		return result, err
	}
	for node, address := range d.Peers() {
		response, err := d.Call(ctx, node, address, peer.Request{Kind: peer.KindSearch, Body: request})
		if err == nil {
			codec := stock.NewDecoder(response)
			codeResult(codec, &result)
			return result, codec.End()
		}
		failures = errors.Join(failures, fmt.Errorf("node %s: %w", node, err))
	}
	return result, failures
}

// partitionsWith returns all partitions of the shard that has a partition.
func (d *Database) partitionsWith(one stock.Partition) (all []stock.Partition) {
	for p := range stock.Partition(stock.Partitions) {
		if d.ShardOf(p) == d.ShardOf(one) {
			all = append(all, p)
		}
	}
	return all
}

// searchDatabase ends the page with the first step that finds orders, because the rest of the scan
// may take long.
func (c *call) searchDatabase(ctx context.Context) (Page, error) {
	if !c.hasDatabase() {
		return Page{}, ErrNoDatabase
	}
	k := &c.cursor
	if k.lastID == "" && k.from.shard == 0 {
		k.byShard = !c.byID() && !c.database.Local.Searchable(nil)
	}
	page := Page{Source: FromDatabase}
	for steps := 0; len(page.Orders) == 0; steps++ {
		step, cost := c.databaseStep()
		if !c.pace(ctx, &c.databasePacer, cost) {
			if steps == 0 {
				return page, ErrBusy
			}
			break
		}
		result, err := c.database.search(ctx, step)
		if err != nil {
			return page, fmt.Errorf("%w: %w", ErrDatabase, err)
		}
		c.databasePacer.settle(cost, cost+time.Duration(len(result.Orders))*orderCost)
		page.Orders = result.Orders
		k.lastID = result.Next
		if result.Next != "" {
			continue
		}
		k.from.shard++
		if !k.byShard || k.from.shard == len(c.shards) {
			return page, nil
		}
	}
	page.Partial = true
	page.Next = c.nextCursor()
	return page, nil
}

func (c *call) databaseStep() (step *storage.Search, cost time.Duration) {
	step = &storage.Search{
		Filter: c.Filter, Owner: c.Caller, AllOwners: c.Admin, After: c.cursor.lastID,
		Limit: c.Limit, MaxSize: ledger.MaxPageLines(c.Limit),
	}
	if c.byID() {
		step.ID = c.ID.String()
		step.Partitions = []stock.Partition{c.ID.Partition}
		return step, databaseReadCost
	}
	if c.cursor.byShard {
		step.Partitions = c.database.partitionsWith(c.shards[c.cursor.from.shard])
	}
	return step, databaseStepCost
}
