// This file sets the headers from which a client learns where to send its next requests.

package api

import (
	"encoding/hex"
	"strconv"

	"holdfast/stock"
)

// hintRoute names a partition's shard and its leader, so that the client can avoid the forwarding
// hop. With withVoters, it also names the nodes over which the client can spread refusals. It
// returns the shard, or 0 if hints are off.
func (req *request) hintRoute(partition stock.Partition, withVoters bool) uint32 {
	cfg := &req.server.cfg
	if cfg.PublicAddr == nil {
		return 0
	}
	shard, leader := req.scope.core.LocatePartition(partition)
	req.setHeader("Holdfast-Shard", strconv.Itoa(int(shard)))
	req.setHeader("Holdfast-Leader", cfg.PublicAddr(leader))
	if withVoters && cfg.Voters != nil {
		req.setHeader("Holdfast-Voters", cfg.Voters(shard))
	}
	return shard
}

// hintOrder is hintRoute for an ID. It depends only on the text, so it reveals nothing about an
// order of another owner or scope.
func (req *request) hintOrder(text string) uint32 {
	id, ok := stock.ParseOrderID(text)
	if !ok {
		return 0
	}
	return req.hintRoute(id.Partition, false)
}

// hintRoute describes the shard of the first item. It also lists that shard's partitions, because a
// client with many SKUs would otherwise need a request for each partition to learn them.
func (run *batchRun) hintRoute() {
	req := run.req
	var shard uint32
	switch first := &run.items[0]; {
	case first.call != nil:
		shard = req.hintOrder(first.call.id)
	case first.SKU != "":
		shard = req.hintRoute(stock.PartitionOf(first.SKU), run.anyCannotSell())
	}
	if shard != 0 {
		req.setHeader("Holdfast-Partitions", req.server.partitionHints()[shard])
	}
}

func (run *batchRun) anyCannotSell() bool {
	for i := range run.items {
		if it := &run.items[i]; it.call == nil && it.out != nil && it.cannotSell(it.out) {
			return true
		}
	}
	return false
}

// cannotSell reports whether any voter could refuse further orders like o.
func (o *orderBody) cannotSell(out *stock.Outcome) bool {
	return len(o.lines) <= 1 && out.RefusesEveryone()
}

// buildPartitionHints returns the value of Holdfast-Partitions by shard. Partitions never move.
func (s *Server) buildPartitionHints() map[uint32]string {
	bitmaps := make(map[uint32][stock.Partitions / 8]byte)
	for p := range stock.Partition(stock.Partitions) {
		shard, _ := s.cfg.Core.LocatePartition(p)
		bitmap := bitmaps[shard]
		bitmap[p/8] |= 0x80 >> (p % 8)
		bitmaps[shard] = bitmap
	}
	hints := make(map[uint32]string, len(bitmaps))
	for shard, bitmap := range bitmaps {
		hints[shard] = hex.EncodeToString(bitmap[:])
	}
	return hints
}
