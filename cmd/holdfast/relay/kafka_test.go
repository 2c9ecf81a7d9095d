package relay

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"holdfast/internal/testkit/kafkatest"
	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/waittest"
)

const (
	topic       = "events"
	kafkaEvents = 2000
	kafkaSKUs   = 7
)

// kafkaFixture has three fake brokers instead of a receiver, and runs in real time.
type kafkaFixture struct {
	*fixture
	kafkatest.Cluster
	brokers *kfake.Cluster
	journal logtest.Journal
	notes   map[int]string // enlarge some events
}

func newKafkaFixture(t *testing.T) *kafkaFixture {
	t.Parallel()
	f := &kafkaFixture{fixture: newFixture(t, strings.Repeat("x", kafkaEvents)), brokers: kfake.MustCluster(kfake.SeedTopics(4, topic))}
	t.Cleanup(f.brokers.Close)
	f.Addr = f.brokers.ListenAddrs()[0]
	f.cfg.Logger = f.journal.Logger()
	f.fields = func(i int) string {
		return fmt.Sprintf(`"type":"order.held","sku":"鞋%d","note":%q`, i%kafkaSKUs, f.notes[i])
	}
	return f
}

// start runs a relay until stop is called or the test ends. Settings that cfg omits are correct.
func (f *kafkaFixture) start(cfg KafkaConfig) (stop func()) {
	if cfg.Brokers == nil {
		cfg.Brokers = []string{f.Addr}
	}
	cfg.Topic = cmp.Or(cfg.Topic, topic)
	cfg.Timeout = cmp.Or(cfg.Timeout, waittest.Patience)
	kafka, err := NewKafka(cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	config := f.config(kafka)
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := Run(ctx, config); err != nil {
			f.t.Error(err)
		}
	})
	f.t.Cleanup(running.Wait)
	return func() {
		cancel()
		running.Wait()
	}
}

func (f *kafkaFixture) awaitLog(text string, times int) {
	f.t.Helper()
	waittest.UntilNil(f.t, "the log has "+text, func() error {
		if log := f.journal.String(); strings.Count(log, text) < times {
			return fmt.Errorf("%.3000s", log)
		}
		return nil
	})
}

// wantRecords requires all events but the skipped ones, in order for each key.
func (f *kafkaFixture) wantRecords(skipped ...int) (repetitions int) {
	f.t.Helper()
	records, repetitions := f.Read(f.t, topic, kafkaEvents-len(skipped))
	var last [kafkaSKUs]int
	for _, r := range records {
		i := offsetOf(string(r.Headers[0].Value))
		want := fmt.Sprintf("鞋%d [{holdfast-id %s} {holdfast-type order.held}]", i%kafkaSKUs, eventID(i))
		if got := fmt.Sprintf("%s %s", r.Key, r.Headers); got != want || !strings.HasSuffix(string(r.Value), f.fields(i)+"}") {
			f.t.Fatalf("got %s with %.200s, want %s", got, r.Value, want)
		}
		if i < last[i%kafkaSKUs] || slices.Contains(skipped, i) {
			f.t.Fatalf("event %d follows event %d", i, last[i%kafkaSKUs])
		}
		last[i%kafkaSKUs] = i
	}
	return repetitions
}

// intercept replaces the brokers' responses to one kind of request until repair is called. If
// respond returns nil, there is no response.
func (f *kafkaFixture) intercept(key kmsg.Key, respond func(kmsg.Request) kmsg.Response) (repair func()) {
	var repaired atomic.Bool
	f.brokers.ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		f.brokers.KeepControl()
		if repaired.Load() {
			return nil, nil, false
		}
		return respond(req), nil, true
	})
	return func() { repaired.Store(true) }
}

func rejectWith(code *kerr.Error) func(kmsg.Request) kmsg.Response {
	return func(req kmsg.Request) kmsg.Response {
		sent := req.(*kmsg.ProduceRequest).Topics[0]
		resp := req.ResponseKind().(*kmsg.ProduceResponse)
		resp.Topics = []kmsg.ProduceResponseTopic{{Topic: sent.Topic, TopicID: sent.TopicID}}
		for _, p := range sent.Partitions {
			result := kmsg.NewProduceResponseTopicPartition()
			result.Partition, result.ErrorCode = p.Partition, code.Code
			resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, result)
		}
		return resp
	}
}

// advertiseClosedPort responds like a broker whose advertised.listeners is wrong.
func advertiseClosedPort(req kmsg.Request) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.MetadataResponse)
	resp.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1", Port: 1}}
	resp.Topics = []kmsg.MetadataResponseTopic{{Topic: new(topic), Partitions: make([]kmsg.MetadataResponseTopicPartition, 1)}}
	return resp
}

func denyConfigs(req kmsg.Request) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
	resp.Resources = []kmsg.DescribeConfigsResponseResource{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}
	return resp
}

func TestKafkaProducerIsIdempotentAndWaitsForAllReplicas(t *testing.T) {
	f := newKafkaFixture(t)
	f.brokers.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		req := r.(*kmsg.ProduceRequest)
		var batch kmsg.RecordBatch
		if err := batch.ReadFrom(req.Topics[0].Partitions[0].Records); err != nil || req.Acks != -1 || batch.ProducerID < 0 {
			t.Errorf("acks %d, producer %d: %v", req.Acks, batch.ProducerID, err)
		}
		return nil, nil, false
	})
	f.cfg.MaxEvents = 50
	f.start(KafkaConfig{Brokers: []string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3", f.Addr}})
	f.Read(t, topic, 1)
	f.brokers.ShufflePartitionLeaders()
	if n := f.wantRecords(); n > 0 || strings.Contains(f.journal.String(), "delivery failed") {
		t.Errorf("%d repetitions: %s", n, &f.journal)
	}
}

// The second relay gets its first page, with the keys and headers, from the state file.
func TestKafkaFailuresLoseNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg     KafkaConfig
		key     kmsg.Key // default: Produce
		respond func(kmsg.Request) kmsg.Response
		want    *cause
	}{
		"broker is down":   {cfg: KafkaConfig{Brokers: []string{"127.0.0.1:1"}}, want: kafkaUnreachable},
		"missing topic":    {cfg: KafkaConfig{Topic: "other"}, want: kafkaNoTopic},
		"no permission":    {respond: rejectWith(kerr.TopicAuthorizationFailed), want: kafkaForbidden},
		"hidden policy":    {key: kmsg.DescribeConfigs, respond: denyConfigs, want: kafkaForbidden},
		"missing policy":   {key: kmsg.DescribeConfigs, respond: kmsg.Request.ResponseKind, want: kafkaRejected},
		"too few replicas": {respond: rejectWith(kerr.NotEnoughReplicas), want: kafkaReplicas},
		"invalid record":   {respond: rejectWith(kerr.InvalidRecord), want: kafkaInvalid},
		"no response":      {cfg: KafkaConfig{Timeout: time.Second}, respond: func(kmsg.Request) kmsg.Response { return nil }, want: kafkaTimeout},
		"wrong listener":   {cfg: KafkaConfig{Timeout: time.Second}, key: kmsg.Metadata, respond: advertiseClosedPort, want: kafkaUnreachable},
	} {
		t.Run(name, func(t *testing.T) {
			f := newKafkaFixture(t)
			repair := func() {}
			if c.respond != nil {
				repair = f.intercept(c.key, c.respond)
			}
			stop := f.start(c.cfg)
			f.awaitLog(c.want.advice, 1)
			stop()
			if s, err := loadState(f.fs, stateFile); err != nil || s.Chain != "0" {
				t.Fatalf("the cursor has moved to %q: %v", s.Chain, err)
			}
			repair()
			f.start(KafkaConfig{})
			f.wantRecords()
		})
	}
}

func TestKafkaLargeEventIsNotOvertaken(t *testing.T) {
	t.Parallel()
	const large = 20
	block := func(t *testing.T) *kafkaFixture {
		f := newKafkaFixture(t)
		noise := make([]byte, 20_000)
		rand.Read(noise)
		f.notes = map[int]string{large: fmt.Sprintf("%x", noise)}
		f.Configure(t, topic, "max.message.bytes", len(noise))
		f.start(KafkaConfig{})
		f.awaitLog("skip "+eventID(large), 2)
		// Between two attempts with that event, the relay sends no larger page.
		if between := strings.Split(f.journal.String(), "skip "+eventID(large))[1]; strings.Count(between, "\n") != 1 {
			t.Errorf("further attempts: %s", between)
		}
		return f
	}
	t.Run("the limit is raised", func(t *testing.T) {
		f := block(t)
		f.Configure(t, topic, "max.message.bytes", 1<<20)
		f.wantRecords()
	})
	t.Run("the event is skipped and resent", func(t *testing.T) {
		f := block(t)
		if err := Skip(f.fs, stateFile, eventID(large)); err != nil {
			t.Fatal(err)
		}
		f.wantRecords(large)
		f.Configure(t, topic, "max.message.bytes", 1<<20)
		if err := Resend(f.fs, stateFile, eventID(large)); err != nil {
			t.Fatal(err)
		}
		f.Read(t, topic, kafkaEvents)
	})
}

func TestKafkaWaitsWhileTopicIsCompacted(t *testing.T) {
	f := newKafkaFixture(t)
	f.Configure(t, topic, "cleanup.policy", "compact")
	f.start(KafkaConfig{})
	f.awaitLog(kafkaCompacted.advice, 1)
	f.Configure(t, topic, "cleanup.policy", "delete")
	if n := f.wantRecords(); n > 0 {
		t.Errorf("%d records were written to the compacted topic", n)
	}
}

// The topic becomes compacted while the relay is connected.
func TestKafkaAllowsCompactionOnlyForStock(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		types, event    string
		starts, accepts bool
	}{
		"all types":               {"", "stock.depleted", false, false},
		"stock":                   {"stock", "stock.depleted", true, true},
		"stock and orders":        {"stock order.confirmed", "stock.depleted", false, false},
		"prefix of stock and sku": {"s", "stock.depleted", false, false},
		"order in the state file": {"stock", "order.confirmed", true, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newKafkaFixture(t)
			k, err := NewKafka(KafkaConfig{Brokers: []string{f.Addr}, Topic: topic, Types: strings.Fields(c.types), Timeout: waittest.Patience})
			if err != nil {
				t.Fatal(err)
			}
			defer k.disconnect()
			m := &message{events: []item{{event: []byte("{}"), labels: labels{SKU: "lamp", Type: c.event}}}}
			if fail := k.deliver(t.Context(), m); fail != nil {
				t.Fatal(fail.err)
			}
			f.Configure(t, topic, "cleanup.policy", "delete,compact")
			k.producer.policyValidUntil = k.producer.policyValidUntil.Add(-policyLifetime)
			if fail := k.deliver(t.Context(), m); (fail == nil) != c.accepts {
				t.Errorf("the delivery returns %+v", fail)
			}
			k.LogStatus(t.Context(), f.cfg.Logger)
			if strings.Contains(f.journal.String(), kafkaCompacted.advice) == c.starts {
				t.Errorf("log: %s", &f.journal)
			}
		})
	}
}

func TestKafkaUsesTLSOutsideLoopback(t *testing.T) {
	for brokers, want := range map[string]bool{"localhost:1 [::1]:1": false, "10.0.0.7:1": true, "kafka.example:1 127.0.0.1:1": true} {
		k, err := NewKafka(KafkaConfig{Brokers: strings.Fields(brokers), Topic: topic})
		if err != nil || k.cfg.TLS != want {
			t.Errorf("%s: want TLS %t: %v", brokers, want, err)
		}
	}
}
