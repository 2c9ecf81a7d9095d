package api

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"holdfast/api/apitest"
	"holdfast/client"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// Each row of the table of event types is complete, and the API, openapi.yaml and the client agree
// with it. TestFeedEventsRebuildTheState in package stock checks that each type occurs and decodes.
func TestEveryEventType(t *testing.T) {
	schemas := spec().Components.Schemas
	union := schemas["FeedEvent"].Value
	if got, want := len(union.OneOf), len(stock.AllEventTypes()); got != want {
		t.Errorf("FeedEvent in openapi.yaml has %d variants for %d types", got, want)
	}
	for _, e := range apitest.EveryEventType(noon) {
		info := e.Type.Info()
		t.Run(info.Name, func(t *testing.T) {
			if !regexp.MustCompile(`^[a-z]+\.[a-z_]+$`).MatchString(info.Name) || info.Help == "" {
				t.Errorf("the row needs a name such as order.held, and a help text: %+v", info)
			}
			if got := stock.EventTypesOf(info.Name); got == 0 || got != 1<<e.Type {
				t.Errorf("a filter by this name selects the set %b, want only type %d", got, e.Type)
			}
			encoded := appendEvent(nil, 1, &e)
			matching := spec().matching(union, string(encoded))
			if err := spec().ValidateJSON(union, string(encoded)); err != nil || len(matching) != 1 {
				t.Fatalf("%d variants of FeedEvent in openapi.yaml accept %s: %v", len(matching), encoded, err)
			}
			watched := slices.Contains(schemas["WatchEvent"].Value.Properties["type"].Value.Enum, any(info.Name))
			if watched != strings.HasPrefix(info.Name, "order.") {
				t.Error("WatchEvent in openapi.yaml must list exactly the order.* types")
			}
			var event client.Event
			if err := json.Unmarshal(encoded, &event); err != nil {
				t.Fatal(err)
			}
			checkEventData(t, e.Type, event.Data, matching[0].Value.Properties["data"].Value)
		})
	}
}

func checkEventData(t *testing.T, of stock.EventType, data []byte, schema *openapi3.Schema) {
	t.Helper()
	var members map[string]any
	if err := json.Unmarshal(data, &members); err != nil {
		t.Fatal(err)
	}
	var want []string
	for _, f := range of.Info().Data {
		if f != stock.FieldSettings {
			want = append(want, string(f))
			continue
		}
		for _, s := range stock.SKUSettings() {
			if !s.ShadowOnly {
				want = append(want, s.Name)
			}
		}
	}
	slices.Sort(want)
	if got := slices.Sorted(maps.Keys(schema.Properties)); !slices.Equal(got, want) {
		t.Errorf("the data in openapi.yaml has %v, want %v", got, want)
	}
	if got := slices.Sorted(maps.Keys(members)); !slices.Equal(got, want) {
		t.Errorf("the data has %v, want %v", got, want)
	}
	if of.Has(stock.FieldOrder) && of != stock.EventStockChanged && (members["user"] == nil || members["client_ref"] == nil) {
		t.Errorf("an event about an order needs user and client_ref: %s", data)
	}
	var typed any = new(client.OrderEventData)
	if strings.HasPrefix(of.String(), "sku.") {
		typed = new(client.SKUEventData)
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(typed); err != nil {
		t.Errorf("%T: %v", typed, err)
	}
}

// recordedEvents returns the events of random commands as JSON, by type. Unlike EveryEventType,
// they have only the fields and values that a ledger really gives them.
var recordedEvents = sync.OnceValue(func() map[stock.EventType][]string {
	events := map[stock.EventType][]string{}
	keep := func(e *stock.Event) bool {
		events[e.Type] = append(events[e.Type], string(appendEvent(nil, 1, e)))
		return true
	}
	for _, random := range []func(uint64, int) []stocktest.Step{
		stocktest.RandomCounts, stocktest.RandomDeletions, stocktest.RandomCarts, stocktest.RandomErasures,
		stocktest.RandomAllocations, stocktest.RandomVariants,
	} {
		for seed := range uint64(25) {
			book := ledger.NewBook()
			book.RecordEvents()
			for _, step := range random(seed, 100) {
				at := book.Begin(ledger.Header{Clock: step.At.Now}, step.At.Index)
				book.Apply(at, step.Command)
				if err := stock.ReadEvents(book.TakeEvents(), at, 0, keep); err != nil {
					panic(err)
				}
			}
		}
	}
	return events
})

func TestRecordedEventsMatchTheContract(t *testing.T) {
	t.Parallel()
	for _, of := range stock.AllEventTypes() {
		events := recordedEvents()[of]
		if len(events) == 0 {
			t.Errorf("no random sequence creates the event %v", of)
		}
		for _, event := range events {
			if err := spec().ValidateJSON(spec().Components.Schemas["FeedEvent"].Value, event); err != nil {
				t.Errorf("openapi.yaml rejects %s: %v", event, err)
				break
			}
		}
	}
}

// An event that fits into no page would stop every reader of the feed.
func TestLargestEventFitsAPage(t *testing.T) {
	const large = stock.MaxStock
	name := strings.Repeat(`"`, stock.MaxNameBytes)
	for _, e := range apitest.EveryEventType(noon) {
		e.Variants = slices.Repeat([]stock.EventVariant{
			{Name: name, Group: name, Stock: large, Available: large, Held: large, Sold: large, Shortfall: large},
		}, stock.MaxNewVariants)
		e.Lines = slices.Repeat([]stock.EventLine{
			{Address: stock.Address{SKU: name}, Variant: name, Ref: name, Qty: large, Amount: large, RefundAmount: large},
		}, stock.MaxLines)
		if !newEventBuffer(&feedQuery{}).add(1, &e) {
			t.Errorf("%v does not fit", e.Type)
		}
	}
}

func TestLatestKeepsTheCountersOfEachVariant(t *testing.T) {
	q := &feedQuery{latest: true}
	q.SKU = "shoe"
	buf := newEventBuffer(q)
	for i, size := range []string{"41", "42", "42", "43"} {
		buf.add(1, &stock.Event{Type: stock.EventStockChanged, Index: uint64(i), SKU: "shoe", Variants: []stock.EventVariant{{Name: size}}})
	}
	buf.add(2, &stock.Event{Type: stock.EventHeld, Index: 9, SKU: "cap"}) // has a line of shoe
	var got []struct{ Version int }
	if err := json.Unmarshal(buf.appendTo(nil), &got); err != nil || !slices.Equal(got, []struct{ Version int }{{0}, {2}, {3}}) {
		t.Errorf("%v, %v", got, err)
	}
}
