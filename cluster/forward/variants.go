// This file reads the availability of a SKU's variants, from another node if necessary. The body
// of such a query is the SKU's name, followed by the position of the first variant.

package forward

import (
	"context"
	"encoding/binary"
	"fmt"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
)

const (
	// variantsPerReply keeps a reply at about 512 KiB. All variants of a SKU can exceed a frame.
	variantsPerReply = 4096
	// positionBytes is a little-endian uint32.
	positionBytes = 4
)

// VariantAvailability returns what a replica, preferably the local one, has published for all
// variants of a SKU. Those of another node arrive in parts, which may differ in age. The code is
// OK, SKUNotFound or NoLeader.
func (f *Forwarder) VariantAvailability(ctx context.Context, sku string) (stock.VariantAvailability, stock.Code) {
	if reply := f.localVariants(sku, 0, stock.MaxVariants); reply.decides() {
		return reply.Variants, reply.code()
	}
	var all stock.VariantAvailability
	for len(all.Names) < stock.MaxVariants {
		from := len(all.Names)
		req := peer.Request{Kind: peer.KindVariants, Body: binary.LittleEndian.AppendUint32([]byte(sku), uint32(from))}
		reply := f.queryReplicas(ctx, sku, req, maxPublicLookups, func(r *availabilityReply) bool {
			replaced := r.Known && from > 0 && r.Variants.Number != all.Number
			return r.decides() && !replaced && len(r.Variants.Names) == len(r.Variants.Available)
		})
		if !reply.Known {
			return stock.VariantAvailability{}, reply.code()
		}
		all.Number = reply.Variants.Number
		all.Names = append(all.Names, reply.Variants.Names...)
		all.Available = append(all.Available, reply.Variants.Available...)
		if len(reply.Variants.Names) < variantsPerReply {
			break
		}
	}
	return all, stock.OK
}

func (f *Forwarder) localVariants(sku string, from, limit int) (r availabilityReply) {
	r.Final = f.cfg.Gateway.Leads(stock.PartitionOf(sku)) // First, as the term may open in between.
	r.Variants, r.Known = f.cfg.Gateway.VariantAvailability(sku, from, limit)
	return r
}

func (f *Forwarder) serveVariants(_ context.Context, r peer.Request) ([]byte, error) {
	nameBytes := len(r.Body) - positionBytes
	if nameBytes < 1 || nameBytes > stock.MaxLedgerNameBytes {
		return nil, rejected(fmt.Errorf("%w: query for variants of %d bytes", errFrame, len(r.Body)))
	}
	from := min(binary.LittleEndian.Uint32(r.Body[nameBytes:]), stock.MaxVariants)
	return meta.EncodeMessage(new(f.localVariants(string(r.Body[:nameBytes]), int(from), variantsPerReply)))
}
