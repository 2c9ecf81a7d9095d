package kafkatest

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"holdfast/internal/testkit/waittest"
)

// Cluster is a real or a fake Kafka cluster.
type Cluster struct {
	Addr string // of a listener without TLS and SASL
}

func (c Cluster) connect(t testing.TB, options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(c.Addr), kgo.DisableClientMetrics())...)
	must(t, err)
	return client
}

// CreateTopic creates a topic with one replica.
func (c Cluster) CreateTopic(t testing.TB, topic string, partitions int) {
	t.Helper()
	client := c.connect(t)
	defer client.Close()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: int32(partitions), ReplicationFactor: 1}}
	resp, err := req.RequestWith(waittest.Context(t), client)
	must(t, err)
	must(t, kerr.ErrorForCode(resp.Topics[0].ErrorCode))
}

// Configure changes one setting of a topic.
func (c Cluster) Configure(t testing.TB, topic, name string, value any) {
	t.Helper()
	client := c.connect(t)
	defer client.Close()
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: new(fmt.Sprint(value))}},
	}}}
	waittest.UntilNil(t, "the new topic is known", func() error {
		resp, err := req.RequestWith(waittest.Context(t), client)
		must(t, err)
		return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	})
}

// Read consumes a topic from its start until it has n different values. It returns the first record
// with each value, and the number of repetitions until then. A key must stay in one partition.
func (c Cluster) Read(t testing.TB, topic string, n int) (records []*kgo.Record, repetitions int) {
	t.Helper()
	client := c.connect(t, kgo.ConsumeTopics(topic))
	defer client.Close()
	ctx := waittest.Context(t)
	seen := make(map[string]bool)
	partitions := make(map[string]int32)
	for len(records) < n {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("topic %s has %d of %d records", topic, len(records), n)
		}
		for _, r := range fetches.Records() {
			if before, ok := partitions[string(r.Key)]; ok && before != r.Partition {
				t.Fatalf("key %q is in partitions %d and %d", r.Key, before, r.Partition)
			}
			partitions[string(r.Key)] = r.Partition
			if seen[string(r.Value)] {
				repetitions++
				continue
			}
			seen[string(r.Value)] = true
			records = append(records, r)
		}
	}
	return records, repetitions
}
