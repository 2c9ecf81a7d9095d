package meta

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"holdfast/stock"
)

func TestPromotionsChangeOncePerKeyAndVersion(t *testing.T) {
	s, _ := createdState(t) // with version 7 from a backup
	first := &SetPromotions{Header: keyed("first"), Document: "a"}
	early := &SetPromotions{keyed("early"), Promotions{9, "b"}.Tag(), "d"}
	for _, step := range []struct {
		name    string
		command *SetPromotions
		code    Code
		version uint64
		want    Promotions
	}{
		{"no condition", first, OK, 8, Promotions{8, "a"}},
		{"the same document", &SetPromotions{keyed("same"), "", "a"}, OK, 8, Promotions{8, "a"}},
		{"a future version", early, PreconditionFailed, 8, Promotions{8, "a"}},
		{"a version that the restore lost", &SetPromotions{keyed("lost"), Promotions{8, "z"}.Tag(), "y"}, PreconditionFailed, 8, Promotions{8, "a"}},
		{"the current version", &SetPromotions{keyed("wins"), Promotions{8, "a"}.Tag(), "b"}, OK, 9, Promotions{9, "b"}},
		{"a concurrent change", &SetPromotions{keyed("loses"), Promotions{8, "a"}.Tag(), "c"}, PreconditionFailed, 9, Promotions{9, "b"}},
		{"a delayed copy of a change", first, OK, 8, Promotions{9, "b"}},
		{"a delayed copy of a refused change", early, PreconditionFailed, 8, Promotions{9, "b"}},
	} {
		_, out, err := s.Apply(encodedFor(t, step.command))
		if err != nil || out.Code != step.code || out.Detail.Version != step.version || s.Table().Promotions != step.want {
			t.Fatalf("%s: %+v, %v; the table has %+v", step.name, out, err, s.Table().Promotions)
		}
		s, err = Restore(bytes.NewReader(s.Snapshot()))
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Every set that can be stored must fit into the first entry of a restored cluster.
func TestLargestPromotionsFitIntoAnEntry(t *testing.T) {
	text := func(n int) string { return strings.Repeat("x", n) }
	address := text(MaxAddressBytes)
	encoded(t, startMS, &Create{
		Header: Header{Caller: text(stock.MaxNameBytes), Key: text(stock.MaxKeyBytes)},
		Node:   text(MaxNodeIDBytes), Addresses: Addresses{address, address, address}, Partitions: Partitions(MaxShards),
		Promotions: Promotions{1, text(MaxPromotionsBytes)},
	})
	if _, err := EncodeEntry(startMS, &SetPromotions{Document: text(MaxPromotionsBytes + 1)}); !errors.Is(err, ErrMalformed) {
		t.Errorf("a larger document: %v", err)
	}
}
