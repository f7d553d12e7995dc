# frozen_string_literal: true

# Sidekiq with a worker process, its API and its web interface.

ENV["REDIS_URL"] = ENV.fetch("RINGKV_URL")

require "minitest/autorun"
require "rack"
require_relative "sidekiq_jobs"
require "sidekiq/api"
require "sidekiq/web"

# Each test starts with an empty database and its own worker.
class SidekiqTest < Minitest::Test
  TIMEOUT_SECONDS = 60

  def setup
    Sidekiq.redis(&:flushdb)
  end

  def teardown
    return unless @worker

    Process.kill("KILL", @worker)
    Process.wait(@worker)
  end

  # The shutdown timeout exceeds that of BRPOP, or an idle thread could pop a requeued job.
  def start_worker
    @worker = spawn(*%w[sidekiq -r ./sidekiq_jobs.rb -c 4 -t 4 -q critical -q default])
  end

  def eventually
    deadline = Time.now + TIMEOUT_SECONDS
    until (value = yield)
      flunk "the condition never held" if Time.now > deadline
      sleep 0.05
    end
    value
  end

  def recorded(list) = Sidekiq.redis { |redis| redis.lrange(list, 0, -1) }

  def test_queues_and_statistics
    numbers = (1..500).map(&:to_s)
    Record.perform_bulk(numbers.map { |number| ["done", number] })
    deleted = Record.set(queue: "critical").perform_async("done", "deleted")
    Record.set(queue: "critical").perform_async("done", "critical")
    assert Sidekiq::Queue.new("critical").find_job(deleted).delete
    assert_equal({ "default" => 500, "critical" => 1 }, Sidekiq::Stats.new.queues)
    start_worker
    eventually { Sidekiq::Stats.new.processed == 501 }
    assert_equal [*numbers, "critical"].sort, recorded("done").sort
    assert_equal 501, Sidekiq::Stats::History.new(2).processed.values.sum
  end

  def test_scheduled_jobs_and_retries
    later = Record.perform_in(3600, "done", "later")
    Record.perform_in(1, "done", "soon")
    Flaky.perform_async("recovers", 1)
    dies = Flaky.perform_async("dies", 2)
    start_worker
    dead = eventually { Sidekiq::DeadSet.new.find_job(dies) }
    assert_equal "not yet", dead["error_message"]
    dead.retry
    eventually { Sidekiq.redis { |redis| redis.mget("recovers", "dies") } == %w[2 3] }
    eventually { recorded("done") == ["soon"] }
    Sidekiq::ScheduledSet.new.find_job(later).add_to_queue
    eventually { recorded("done") == %w[soon later] }
  end

  def test_remote_shutdown_requeues_running_jobs
    job = Endless.perform_async
    start_worker
    eventually { Sidekiq::Workers.new.size == 1 }
    assert_pages_render
    Sidekiq::ProcessSet.new.each(&:stop!)
    _, status = eventually { Process.wait2(@worker, Process::WNOHANG) }
    @worker = nil
    assert_predicate status, :success?
    assert_equal [job], Sidekiq::Queue.new.map(&:jid)
    assert_equal 0, Sidekiq::ProcessSet.new.size
  end

  def assert_pages_render
    web = Rack::MockRequest.new(Sidekiq::Web)
    %w[/ /stats /busy /queues /queues/default /retries /scheduled /morgue].each do |path|
      assert_equal 200, web.get(path, "rack.session" => {}).status, path
    end
  end
end
