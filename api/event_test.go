package api

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/client"
	"holdfast/stock"
)

// Each row of the table of event types is complete, and the API, openapi.yaml and the client agree
// with it. TestFeedEventsRebuildTheState in package stock checks that each type occurs and decodes.
func TestEveryEventType(t *testing.T) {
	schemas := spec().Components.Schemas
	for _, e := range everyEventType() {
		info := e.Type.Info()
		t.Run(info.Name, func(t *testing.T) {
			if !regexp.MustCompile(`^[a-z]+\.[a-z_]+$`).MatchString(info.Name) || info.Help == "" {
				t.Errorf("the row needs a name such as order.held, and a help text: %+v", info)
			}
			if got := stock.EventTypesOf(info.Name); got == 0 || got != 1<<e.Type {
				t.Errorf("a filter by this name selects the set %b, want only type %d", got, e.Type)
			}
			e.Reason, e.Owner = "why", "shop"
			encoded := appendEvent(nil, 1, &e)
			if err := spec().validate(schemas["FeedEvent"].Value, string(encoded)); err != nil {
				t.Errorf("openapi.yaml rejects %s: %v", encoded, err)
			}
			watched := slices.Contains(schemas["WatchEvent"].Value.Properties["type"].Value.Enum, any(info.Name))
			if watched != strings.HasPrefix(info.Name, "order.") {
				t.Error("WatchEvent in openapi.yaml must list exactly the order.* types")
			}
			var event client.Event
			if err := json.Unmarshal(encoded, &event); err != nil {
				t.Fatal(err)
			}
			checkEventData(t, e.Type, event.Data)
		})
	}
}

func checkEventData(t *testing.T, of stock.EventType, data []byte) {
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
			want = append(want, s.Name)
		}
	}
	slices.Sort(want)
	if got := slices.Sorted(maps.Keys(members)); !slices.Equal(got, want) {
		t.Errorf("the data has %v, want %v", got, want)
	}
	if of.Has(stock.FieldOrder) {
		if members["user"] == nil || members["client_ref"] == nil {
			t.Errorf("an event about an order needs user and client_ref: %s", data)
		}
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(new(client.OrderEventData)); err != nil {
			t.Errorf("client.OrderEventData: %v", err)
		}
	}
}
