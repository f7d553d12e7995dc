package applications

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/hibiken/asynq"
)

// If this variable is set, the test binary is an asynq worker for the queue that it names.
const workerVariable = "RINGKV_ASYNQ_QUEUE"

func TestMain(m *testing.M) {
	if queue := os.Getenv(workerVariable); queue == "" {
		m.Run()
	} else if err := work(queue); err != nil {
		log.Fatal(err)
	}
}

func work(queue string) error {
	options, err := asynq.ParseRedisURI(os.Getenv("RINGKV_URL"))
	if err != nil {
		return err
	}
	handlers := asynq.NewServeMux()
	handlers.HandleFunc("echo", func(_ context.Context, task *asynq.Task) error {
		_, err := task.ResultWriter().Write(task.Payload())
		return err
	})
	handlers.HandleFunc("flaky", func(ctx context.Context, _ *asynq.Task) error {
		if retries, _ := asynq.GetRetryCount(ctx); retries < 2 {
			return errors.New("not yet")
		}
		return nil
	})
	handlers.HandleFunc("endless", func(ctx context.Context, _ *asynq.Task) error {
		<-ctx.Done()
		return ctx.Err()
	})
	count := func(group string, tasks []*asynq.Task) *asynq.Task {
		size := []byte(strconv.Itoa(len(tasks)))
		return asynq.NewTask("echo", size, asynq.TaskID(group), asynq.Retention(time.Hour))
	}
	return asynq.NewServer(options, asynq.Config{
		Concurrency:              4,
		Queues:                   map[string]int{queue: 1},
		RetryDelayFunc:           func(int, error, *asynq.Task) time.Duration { return 0 },
		TaskCheckInterval:        50 * time.Millisecond,
		DelayedTaskCheckInterval: 100 * time.Millisecond,
		GroupAggregator:          asynq.GroupAggregatorFunc(count),
		GroupGracePeriod:         time.Second,
	}).Run(handlers)
}

// queue is an asynq queue that is named after a test and has a worker process.
type queue struct {
	*asynq.Inspector
	t      *testing.T
	client *asynq.Client
}

func startQueue(t *testing.T) queue {
	redis := connect(t)
	worker := exec.CommandContext(t.Context(), os.Args[0])
	worker.Env = append(os.Environ(), workerVariable+"="+t.Name())
	worker.Stderr = os.Stderr
	check(t, worker.Start())
	t.Cleanup(func() { _ = worker.Wait() })
	return queue{asynq.NewInspectorFromRedisClient(redis), t, asynq.NewClientFromRedisClient(redis)}
}

func (q queue) enqueue(kind, payload string, options ...asynq.Option) string {
	q.t.Helper()
	options = append(options, asynq.Queue(q.t.Name()), asynq.Retention(time.Hour))
	task, err := q.client.Enqueue(asynq.NewTask(kind, []byte(payload)), options...)
	check(q.t, err)
	return task.ID
}

// waitFor polls until the task exists and has the given state. The test's timeout limits the wait.
func (q queue) waitFor(id string, state asynq.TaskState) *asynq.TaskInfo {
	q.t.Helper()
	for ; ; time.Sleep(20 * time.Millisecond) {
		task, err := q.GetTaskInfo(q.t.Name(), id)
		if errors.Is(err, asynq.ErrTaskNotFound) {
			continue
		}
		check(q.t, err)
		if task.State == state {
			return task
		}
	}
}

func TestAsynqResults(t *testing.T) {
	q := startQueue(t)
	var ids []string
	for number := range 300 {
		ids = append(ids, q.enqueue("echo", strconv.Itoa(number)))
	}
	for number, id := range ids {
		expect(t, string(q.waitFor(id, asynq.TaskStateCompleted).Result), strconv.Itoa(number))
	}
	info, err := q.GetQueueInfo(t.Name())
	check(t, err)
	expect(t, [2]int{info.Completed, info.ProcessedTotal}, [2]int{300, 300})
	servers, err := q.Servers()
	check(t, err)
	expect(t, len(servers), 1)
	deleted, err := q.DeleteAllCompletedTasks(t.Name())
	check(t, err)
	expect(t, deleted, 300)
	check(t, q.DeleteQueue(t.Name(), false))
}

func TestAsynqRetries(t *testing.T) {
	q := startQueue(t)
	recovers, dies := q.enqueue("flaky", ""), q.enqueue("flaky", "", asynq.MaxRetry(1))
	expect(t, q.waitFor(recovers, asynq.TaskStateCompleted).Retried, 2)
	expect(t, q.waitFor(dies, asynq.TaskStateArchived).LastErr, "not yet")
}

func TestAsynqScheduling(t *testing.T) {
	q := startQueue(t)
	later := q.enqueue("echo", "later", asynq.ProcessIn(time.Hour), asynq.Unique(time.Hour))
	duplicate := asynq.NewTask("echo", []byte("later"), asynq.Unique(time.Hour))
	_, err := q.client.Enqueue(duplicate, asynq.Queue(t.Name()))
	expect(t, errors.Is(err, asynq.ErrDuplicateTask), true)
	q.waitFor(q.enqueue("echo", "soon", asynq.ProcessIn(time.Second)), asynq.TaskStateCompleted)
	// This fails unless the task is still scheduled.
	check(t, q.RunTask(t.Name(), later))
	q.waitFor(later, asynq.TaskStateCompleted)
}

func TestAsynqGroups(t *testing.T) {
	q := startQueue(t)
	q.enqueue("echo", "", asynq.Group("batch"))
	expect(t, string(q.waitFor("batch", asynq.TaskStateCompleted).Result), "1")
}

func TestAsynqCancellation(t *testing.T) {
	q := startQueue(t)
	id := q.enqueue("endless", "", asynq.MaxRetry(0))
	// The worker subscribes to cancellations in the background, so it may miss the first ones.
	for task := q.waitFor(id, asynq.TaskStateActive); task.State != asynq.TaskStateArchived; {
		check(t, q.CancelProcessing(id))
		time.Sleep(20 * time.Millisecond)
		var err error
		task, err = q.GetTaskInfo(t.Name(), id)
		check(t, err)
	}
}
