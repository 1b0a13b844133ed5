# An adapter that lets the suite test the disk backend in your own copy of the framework Rage:
#
#   lychgate conform -- ruby --disable-gems conformance/examples/rage_adapter.rb ../rage
#
# The argument is a clone of Rage, or the directory that `bundle info --path rage-rb` prints. The
# adapter loads only the backend's file, so it needs no gem. It stands in for Rage's queue and for
# the timers of the server Iodine, and calls the backend only as they do:
#
# - It reads the log once, at the start, and then keeps the waiting tasks in memory.
# - It lets the backend choose each id, and retries or removes only the tasks that this process holds.
# - `sync` runs the periodic timers, which fsync the log. If `fsync_frequency` is 0, they also run
#   before each reply, so the suite does not count the loss of the last half second as a bug.
# - `tick` and `close` also run the timers that fire once, which delete old logs.
#
# The adapter does not test fibers that run while the backend rotates its log.

require "json"
require "pathname"

REPLIES = $stdout.dup
REPLIES.sync = true
$stdout.reopen($stderr) # Rage prints its warnings, which must not mix with the replies.

module Rage
  module Deferred
    module Backends; end
    class DeadTasksLockTimeout < StandardError; end
  end
end

# The timers of the server. They wait until a request of the suite runs them.
module Iodine
  PERIODIC = []
  ONCE = []

  def self.run_every(_milliseconds, &timer) = PERIODIC << timer
  def self.run_after(_milliseconds, &timer) = ONCE << timer
end

def Fiber.pause = nil

# Rage opens its store once in a process, and relies on the process id to keep task ids apart. The
# suite uses one process for many starts, so each of them sees an id of its own.
$starts = 0
def Process.pid = $$ * 100_000 + $starts

backend_file = File.expand_path("lib/rage/deferred/backends/disk.rb", ARGV.fetch(0, "."))
unless File.file?(backend_file)
  abort "There is no file #{backend_file}. Give the adapter the directory of your copy of Rage."
end
load backend_file

CAPABILITIES = {
  uses_path: true, survives_host_crash: true, caller_ids: false, held_ids: true, any_text: false,
  duplicates: "newest", list_order: "any"
}.freeze

# A request that the adapter does not pass on. The message is an error code of the protocol.
class Refusal < StandardError; end

# One process of Rage, from its start to its end. Each public method serves the request of its name.
class Worker
  def initialize(request)
    $starts += 1
    frequency = request["options"]["fsync_frequency"]
    @syncs_each_change = frequency.zero?
    @disk = Rage::Deferred::Backends::Disk.new(
      path: Pathname(request["path"]), prefix: request["options"]["prefix"],
      fsync_frequency: (frequency * 1000).round
    )
    # Rage renamed these two methods when it got a store for dead tasks.
    @add, @remove = @disk.respond_to?(:add_task) ? %i[add_task remove_task] : %i[add remove]
    @waiting = @disk.pending_tasks.to_h do |id, (task, exact_time), seconds|
      [id, [task, exact_time&.ceil == seconds ? exact_time : seconds]]
    end
  rescue StandardError
    end_process
    raise
  end

  # Rage stores whole seconds, so the exact time travels with the task.
  def add_task(request)
    entry = request.values_at("task", "publish_at")
    publish_at = request["publish_at"]&.ceil
    id = @disk.public_send(@add, entry, publish_at:, task_id: request["task_id"])
    @waiting[id] = entry
    sync(request) if @syncs_each_change
    id
  end

  def remove_task(request)
    return unless @waiting.key?(request["task_id"])

    @disk.public_send(@remove, request["task_id"])
    @waiting.delete(request["task_id"])
    sync(request) if @syncs_each_change
  end

  def pending_tasks(_request)
    @waiting.map { |task_id, (task, publish_at)| { task_id:, task:, publish_at: } }
  end

  def add_dead_task(request)
    id, context, task_class, attempts = request.values_at(*%w[task_id context task_class attempts])
    raise Refusal, "refused" if id.match?(/[^\w-]/) # No id of Rage has such a character.

    name, message = request["exception"].values_at("class", "message")
    error = Class.new(StandardError) { define_singleton_method(:name) { name } }.new(message || "")
    dead_store.add_dead_task(id, context, error, task_class:, attempts:)
    nil
  end

  # Depending on its version, the store has one of two methods for this.
  def list_dead_tasks(request)
    limit, offset = request.values_at("limit", "offset")
    records =
      if dead_store.respond_to?(:list_dead_tasks)
        dead_store.list_dead_tasks(limit:, offset:)
      else
        dead_store.to_enum(:each_dead_task).drop(offset)[0...limit]
      end
    records.map { |record| dead_task(record) }
  end

  def find_dead_task(request)
    record = dead_store.find_dead_task(request["task_id"])
    record && dead_task(record)
  end

  def remove_dead_tasks(request) = dead_store.remove_dead_tasks(request["task_ids"])

  def sync(_request)
    Iodine::PERIODIC.each(&:call)
    nil
  end

  def tick(request)
    sync(request)
    Iodine::ONCE.shift.call until Iodine::ONCE.empty?
  end

  # Rage has no such method. The process idles until its timers have fired, and then ends.
  def close(request)
    tick(request)
    end_process
    nil
  end

  private

  def end_process
    [Iodine::PERIODIC, Iodine::ONCE].each(&:clear)
    ObjectSpace.each_object(File) do |file|
      file.close
    rescue IOError, SystemCallError
      next # Ruby also ignores these errors when a process ends.
    end
  end

  def dead_store
    @disk.respond_to?(:add_dead_task) ? @disk : raise(Refusal, "unsupported")
  end

  def dead_task(record)
    record.slice(:task_class, :attempts, :failed_at, :enqueued_at).merge(
      task_id: record[:id], context: Marshal.load(record[:context]),
      error_class: record[:exception_class], error_message: record[:exception_message]
    )
  end
end

def result_of(request)
  case (verb = request["do"].to_sym)
  when :hello
    { protocol: 1, name: "Rage", capabilities: CAPABILITIES, features: [] }
  when :open
    $worker = Worker.new(request)
    nil
  when *Worker.public_instance_methods(false)
    raise Refusal, "closed" unless $worker

    result = $worker.public_send(verb, request)
    $worker = nil if verb == :close
    result
  else
    raise Refusal, "unsupported"
  end
end

def error_of(exception)
  code, definite =
    case exception
    when Refusal then [exception.message, true]
    when Rage::Deferred::DeadTasksLockTimeout then ["lock_timeout", true]
    when SystemCallError then ["storage", false]
    else ["internal", false]
    end
  { code:, definite:, message: "#{exception.class}: #{exception.message}".scrub }
end

$stdin.each_line do |line|
  request = JSON.parse(line.force_encoding("UTF-8"))
  reply =
    begin
      { ok: result_of(request) }
    rescue StandardError => exception
      { error: error_of(exception) }
    end
  REPLIES.write("#{JSON.generate(id: request['id'], **reply)}\n")
end
