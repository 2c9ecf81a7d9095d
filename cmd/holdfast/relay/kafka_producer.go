package relay

import (
	"context"
	"fmt"
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// With these headers, a consumer can filter events and drop repetitions without parsing JSON.
	idHeader   = "holdfast-id"
	typeHeader = "holdfast-type"
	// The client's own retries create no repetitions, and outlast the move of a partition's leader.
	// They are limited, because the client reports the cause only after the last one.
	producerRetries = 8
	producerPause   = 250 * time.Millisecond
)

// producer is an idempotent Kafka producer that writes one page at a time.
//
// Invariant: a page is one record batch per partition. Kafka appends a batch whole or not at all,
// so a rejected event is never overtaken by a later event of its SKU. The client's defaults would
// break this: it would send while the page is still being buffered, and it would fail a large
// record locally and continue with the next one.
//
// After an error, the producer must be closed, because nothing else stops the retries of a batch
// whose outcome is unknown. If such a batch arrives late, it only repeats events.
type producer struct {
	client *kgo.Client
	// unbatched counts the page's records that are in no batch yet. At 0, batched gets a signal.
	unbatched atomic.Int64
	batched   chan struct{}
	// connectErr is the last failure to connect during the current operation.
	connectErr atomic.Pointer[error]
	// policyValidUntil is when the topic's cleanup.policy must be read again.
	policyValidUntil time.Time
}

// newProducer connects, and checks that the topic exists.
func newProducer(ctx context.Context, topic string, options []kgo.Opt) (_ *producer, err error) {
	p := &producer{batched: make(chan struct{}, 1)}
	p.client, err = kgo.NewClient(append(options,
		kgo.ClientID("holdfast-relay"),
		kgo.DisableClientMetrics(),
		kgo.WithHooks(p),
		kgo.DefaultProduceTopic(topic),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)), // murmur2, like the Java producer
		kgo.StopProducerOnDataLossDetected(),                 // so that the loss is logged

		// The page bounds the buffer and the batches.
		kgo.ManualFlushing(),
		kgo.MaxBufferedRecords(math.MaxInt32),
		kgo.ProducerBatchMaxBytes(4*MaxPageBytes),

		kgo.RecordRetries(producerRetries),
		kgo.RequestRetries(producerRetries),
		kgo.RetryBackoffFn(func(int) time.Duration { return producerPause }),
		kgo.MetadataMinAge(producerPause),
	)...)
	if err != nil {
		return nil, err
	}
	if err := p.findTopic(ctx, topic); err != nil {
		defer p.client.Close()
		return nil, p.explain(err)
	}
	return p, nil
}

func (p *producer) findTopic(ctx context.Context, topic string) error {
	req := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	resp, err := req.RequestWith(ctx, p.client)
	if err != nil {
		return err
	}
	if len(resp.Topics) == 0 {
		return kerr.UnknownTopicOrPartition
	}
	return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

// produce returns nil when all in-sync replicas have the events. It needs at least one event.
func (p *producer) produce(ctx context.Context, events []item) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	onResult := func(_ *kgo.Record, err error) {
		if err != nil {
			fail(err)
		}
	}
	p.connectErr.Store(nil)
	p.unbatched.Store(int64(len(events)))
	for _, e := range events {
		headers := []kgo.RecordHeader{{Key: idHeader, Value: []byte(e.ID)}, {Key: typeHeader, Value: []byte(e.labels.Type)}}
		p.client.Produce(ctx, &kgo.Record{Key: []byte(e.labels.SKU), Value: e.event, Headers: headers}, onResult)
	}
	select {
	case <-p.batched: // A new client first loads the topic's partitions in the background.
		onResult(nil, p.client.Flush(ctx)) // Flush waits for the callbacks of all records.
	case <-ctx.Done():
	}
	return p.explain(context.Cause(ctx))
}

// explain replaces an error with a failure to connect, which the client can report as a timeout.
func (p *producer) explain(err error) error {
	connectErr := p.connectErr.Load()
	if err == nil || connectErr == nil || is[*kerr.Error](err) {
		return err
	}
	return *connectErr
}

// OnProduceRecordPartitioned implements [kgo.HookProduceRecordPartitioned].
func (p *producer) OnProduceRecordPartitioned(*kgo.Record, int32) {
	left := p.unbatched.Add(-1)
	if left == 0 {
		p.batched <- struct{}{}
	}
}

// OnBrokerConnect implements [kgo.HookBrokerConnect].
func (p *producer) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err != nil {
		err = fmt.Errorf("broker %s:%d: %w", broker.Host, broker.Port, err)
		p.connectErr.Store(&err)
	}
}
