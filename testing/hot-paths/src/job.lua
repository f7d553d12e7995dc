-- Adds a job, takes it and completes it, with the kinds of calls that BullMQ makes. Returns the
-- job's fields. The arguments are the prefix of the keys, the data, and options in MessagePack.
local call = redis.call
local counter, meta, waiting, active, marker, completed, events = unpack(KEYS)
local options = cmsgpack.unpack(ARGV[3])
local id = call('INCR', counter) .. ''
local job = ARGV[1] .. id
local lock = job .. ':lock'

local function announce(event)
  local max_events = call('HMGET', meta, 'paused', 'maxEvents')[2] or 1000
  call('XADD', events, 'MAXLEN', '~', max_events, '*', 'event', event, 'jobId', id)
end

call('HSET', job, 'name', options.name, 'data', ARGV[2], 'opts', cjson.encode(options), 'delay', 0)
call('LPUSH', waiting, id)
call('ZADD', marker, 0, '0')
announce('waiting')

assert(call('RPOPLPUSH', waiting, active) == id)
call('SET', lock, options.token, 'PX', options.lease * 1000)
call('HINCRBY', job, 'attempts', 1)
announce('active')

assert(call('SCARD', job .. ':dependencies') == 0 and call('GET', lock) == options.token)
call('DEL', lock)
call('LREM', active, -1, id)
call('ZADD', completed, id, id)
call('HSET', job, 'result', 'sent')
announce('completed')
return call('HGETALL', job)
