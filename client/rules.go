package client

import (
	"strings"

	"github.com/cespare/xxhash/v2"
)

// This file repeats a few rules of the server, so that the client need not import it.
// TestClientHasTheServersRules in api/clienttest compares them with the originals.

// The longest texts that the server accepts in an order.
const (
	MaxUserBytes = 255
	MaxKeyBytes  = 255
)

// minIdentityKeyBytes is the size of the shortest key that HS256 allows.
const minIdentityKeyBytes = 32

// Partitions is the number of hash buckets of SKU names.
const Partitions = 1024

// PartitionOf returns the partition of a SKU. All SKUs of a partition are on the same shard.
func PartitionOf(sku string) int { return int(xxhash.Sum64String(sku) % Partitions) }

// noPartition marks a request that any node can serve equally well.
const noPartition = -1

// partitionOfOrder returns the partition in an order's ID: two digits after the first letter. It
// returns noPartition for a text that cannot be an ID.
func partitionOfOrder(id string) int {
	const digits = "0123456789abcdefghjkmnpqrstvwxyz"
	const minChars, maxChars = 11, 29
	id = strings.ToLower(id)
	if len(id) < minChars || len(id) > maxChars || strings.TrimLeft(id, digits) != "" {
		return noPartition
	}
	return strings.IndexByte(digits, id[1])*len(digits) + strings.IndexByte(digits, id[2])
}

// ValidKey reports whether the server accepts an idempotency key. A key has 1 to MaxKeyBytes
// visible ASCII characters. It cannot be "." or "..", because it also appears in the path of a URL.
func ValidKey(key string) bool {
	if key == "" || len(key) > MaxKeyBytes || key == "." || key == ".." {
		return false
	}
	for i := range len(key) {
		if key[i] < '!' || key[i] > '~' {
			return false
		}
	}
	return true
}
