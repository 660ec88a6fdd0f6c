-- Claims, finishes and renews the records of keyed calls in Redis. Redis runs a script atomically.
--
-- All keys start with the prefix in KEYS[1]:
--   meta          hash: secret, fence (the last one given out), entries (number of records), bytes (of all responses), clock
--                 (the latest time seen), forgotten (the latest end time of all removed records), version (of this
--                 format; 1 if it is missing)
--   r:<id>        hash, one per record: s (state), f (fingerprint), c (caller, 0 without an identity), n (fence), t (token of
--                 the claim), g (1 if it may have run before), e (end time), a (response), v (fingerprint of the decoded
--                 arguments; f if it is missing)
--   running       sorted set: running records by the time at which their lease expires
--   ended         sorted set: ended records by end time; ended:<caller> has those of one caller
--   answers:<caller> sorted set: records of a caller that have a response, by end time
--   keepers       sorted set: callers by the bytes of their responses
--   callers       hash: the number of records per caller
-- All times are in milliseconds.
local prefix, operation = KEYS[1], ARGV[1]
local secret, test_time, window, lease = ARGV[2], ARGV[3], tonumber(ARGV[4]), tonumber(ARGV[5])
local entries_max, caller_entries_max = tonumber(ARGV[6]), tonumber(ARGV[7])
local bytes_max, caller_bytes_max = tonumber(ARGV[8]), tonumber(ARGV[9])
local response_bytes_max, best_effort = tonumber(ARGV[10]), ARGV[11] == '1'
local id = ARGV[12]

local FORMAT_VERSION = '1'
local EXPIRED_PER_CLAIM_MAX = 16
local INDEXED_PER_BATCH = 1000
local RUNNING, RESPONDED, RESPONSE_DISCARDED, OUTCOME_UNKNOWN = '0', '1', '2', '3'

local function key(name) return prefix .. ':' .. name end
-- Without this, Lua writes large numbers with an exponent.
local function integer(number) return string.format('%.0f', number) end
local meta = key('meta')

local function time()
    if test_time ~= '' then return tonumber(test_time) end
    local parts = redis.call('TIME')
    return tonumber(parts[1]) * 1000 + math.floor(tonumber(parts[2]) / 1000)
end

local header = redis.call('HMGET', meta, 'secret', 'entries', 'bytes', 'clock', 'forgotten', 'version')
-- Each operation checks the version before its first write, because another server can raise it at any time.
if header[6] and header[6] ~= FORMAT_VERSION then return { 'unknown_version', header[6], FORMAT_VERSION } end
-- If the clock of Redis is set back, time stands still.
local now = math.max(time(), tonumber(header[4]) or 0)
if not header[1] then
    -- The store is new, or its data was lost. In the second case, requests that started before now may have run. The fences
    -- start at the time, so that they are greater than all earlier ones: Redis runs fewer than 1000 claims per millisecond.
    header = { secret, 0, 0, 0, now }
    redis.call('HSET', meta, 'secret', secret, 'fence', integer(now * 1000), 'entries', 0, 'bytes', 0, 'forgotten', integer(now))
elseif operation ~= 'open' and header[1] ~= secret then
    return { 'secret_mismatch' }
end
local entries, bytes, forgotten = tonumber(header[2]), tonumber(header[3]), tonumber(header[5])
redis.call('HSET', meta, 'clock', integer(now), 'version', FORMAT_VERSION)

local function add_entries(caller, change)
    entries = redis.call('HINCRBY', meta, 'entries', change)
    if redis.call('HINCRBY', key('callers'), caller, change) == 0 then redis.call('HDEL', key('callers'), caller) end
end

local function add_response_bytes(caller, change)
    bytes = redis.call('HINCRBY', meta, 'bytes', change)
    if tonumber(redis.call('ZINCRBY', key('keepers'), change, caller)) <= 0 then
        redis.call('ZREM', key('keepers'), caller)
    end
end

local function delete_response(record, caller, size)
    redis.call('ZREM', key('answers:' .. caller), record)
    redis.call('HDEL', key('r:' .. record), 'a')
    add_response_bytes(caller, -size)
end

local function remove_from_ended(record, caller)
    redis.call('ZREM', key('ended'), record)
    redis.call('ZREM', key('ended:' .. caller), record)
end

local function delete_record(record)
    local row = redis.call('HMGET', key('r:' .. record), 's', 'c', 'e')
    if row[1] == RESPONDED then delete_response(record, row[2], redis.call('HSTRLEN', key('r:' .. record), 'a')) end
    remove_from_ended(record, row[2])
    redis.call('DEL', key('r:' .. record))
    add_entries(row[2], -1)
    forgotten = math.max(forgotten, tonumber(row[3]))
    redis.call('HSET', meta, 'forgotten', integer(forgotten))
end

local function discard_oldest_response(caller)
    local record = redis.call('ZRANGE', key('answers:' .. caller), 0, 0)[1]
    delete_response(record, caller, redis.call('HSTRLEN', key('r:' .. record), 'a'))
    redis.call('HSET', key('r:' .. record), 's', RESPONSE_DISCARDED)
end

-- Discards the oldest responses of this caller, then those of the caller with the most bytes, until the limits hold.
local function enforce_response_limits(caller)
    while (tonumber(redis.call('ZSCORE', key('keepers'), caller) or 0) or 0) > caller_bytes_max do discard_oldest_response(caller) end
    while bytes > bytes_max do discard_oldest_response(redis.call('ZREVRANGE', key('keepers'), 0, 0)[1]) end
end

local function set_ended(record, caller, state, response)
    -- The first byte of a response is its kind.
    if response and #response - 1 > response_bytes_max then
        state, response = RESPONSE_DISCARDED, nil
    end
    redis.call('ZREM', key('running'), record)
    redis.call('HSET', key('r:' .. record), 's', state, 'e', integer(now))
    redis.call('ZADD', key('ended'), integer(now), record)
    redis.call('ZADD', key('ended:' .. caller), integer(now), record)
    if response then
        redis.call('HSET', key('r:' .. record), 'a', response)
        redis.call('ZADD', key('answers:' .. caller), integer(now), record)
        add_response_bytes(caller, #response)
        enforce_response_limits(caller)
    end
end

-- Marks requests with an expired lease as unknown, and deletes records after their window. Handles a limited number of each: a
-- claim adds at most one record, so the backlog still shrinks.
local function expire()
    for _, record in ipairs(redis.call('ZRANGEBYSCORE', key('running'), '-inf', integer(now), 'LIMIT', 0, EXPIRED_PER_CLAIM_MAX)) do
        set_ended(record, redis.call('HGET', key('r:' .. record), 'c'), OUTCOME_UNKNOWN)
    end
    for _, record in ipairs(redis.call('ZRANGEBYSCORE', key('ended'), '-inf', integer(now - window), 'LIMIT', 0, EXPIRED_PER_CLAIM_MAX)) do
        delete_record(record)
    end
end

local function evict_oldest(ended_set, caller_limit_reached)
    local oldest = redis.call('ZRANGE', ended_set, 0, 0, 'WITHSCORES')
    -- Release 2b7d8f3 removes records without updating `ended:0`.
    while oldest[1] and not redis.call('ZSCORE', key('ended'), oldest[1]) do
        redis.call('ZREM', ended_set, oldest[1])
        oldest = redis.call('ZRANGE', ended_set, 0, 0, 'WITHSCORES')
    end
    local time_left = oldest[1] and tonumber(oldest[2]) + window - now or 0
    if oldest[1] and (best_effort or time_left <= 0) then
        delete_record(oldest[1])
        return nil
    end
    return { 'full', integer(math.max(time_left, 1)), caller_limit_reached }
end

-- Returns nil if there is room for another record.
local function make_room(caller)
    if caller_entries_max < entries_max and tonumber(redis.call('HGET', key('callers'), caller) or 0) >= caller_entries_max then
        return evict_oldest(key('ended:' .. caller), '1')
    end
    if entries >= entries_max then return evict_oldest(key('ended'), '0') end
    return nil
end

-- The last element is the time span for which the records are complete.
local function run_reply(fence, is_rerun) return { 'run', fence, is_rerun, integer(now - forgotten) } end

local function set_fingerprints(fingerprint, value_fingerprint)
    redis.call('HSET', key('r:' .. id), 'f', fingerprint)
    if value_fingerprint ~= fingerprint then redis.call('HSET', key('r:' .. id), 'v', value_fingerprint) end
end

local function set_running(caller, token, is_rerun)
    local fence = integer(redis.call('HINCRBY', meta, 'fence', 1))
    redis.call('HSET', key('r:' .. id), 's', RUNNING, 'c', caller, 'n', fence, 't', token, 'g', is_rerun)
    redis.call('ZADD', key('running'), integer(now + lease), id)
    return run_reply(fence, is_rerun)
end

local function claim(caller, fingerprint, first_attempt_age, rerun_on_unknown, token, former_fingerprint, value_fingerprint, former_ids)
    expire()
    local row = redis.call('HMGET', key('r:' .. id), 's', 'f', 'c', 'n', 't', 'g', 'v')
    local state = row[1]
    if state then
        local is_former = row[2] == former_fingerprint
        if row[2] ~= fingerprint and (row[7] or row[2]) ~= value_fingerprint and not is_former then return { 'arguments_mismatch' } end
        if state == RUNNING then
            local lease_left = tonumber(redis.call('ZSCORE', key('running'), id) or 0) - now
            -- The same token: the response to the first claim was lost, and the server tries again.
            -- The lease starts again, because the server first renews it after a third of its duration.
            if lease_left > 0 and row[5] == token then
                redis.call('ZADD', key('running'), integer(now + lease), id)
                return run_reply(row[4], row[6])
            end
            if lease_left > 0 then return { 'in_flight', integer(lease_left) } end
            set_ended(id, row[3], OUTCOME_UNKNOWN)
            state = OUTCOME_UNKNOWN
        end
        if state == RESPONDED then return { 'responded', redis.call('HGET', key('r:' .. id), 'a') } end
        if state == RESPONSE_DISCARDED then return { 'response_discarded' } end
        if not rerun_on_unknown then return { 'outcome_unknown' } end
        remove_from_ended(id, row[3])
        -- Otherwise the record keeps the fingerprint of the first call, by which release 92f950c recognizes its retries.
        if is_former then set_fingerprints(fingerprint, value_fingerprint) end
        return set_running(row[3], token, '1')
    end
    for index, former_id in ipairs(former_ids) do
        local former = redis.call('HMGET', key('r:' .. former_id), 's', 'a')
        if former[1] then return { 'former_record', former[2] or '', integer(index - 1) } end
    end
    local may_have_run = first_attempt_age ~= '' and now - tonumber(first_attempt_age) <= forgotten
    if may_have_run and not rerun_on_unknown then return { 'maybe_forgotten' } end
    local full = make_room(caller)
    if full then return full end
    add_entries(caller, 1)
    set_fingerprints(fingerprint, value_fingerprint)
    return set_running(caller, token, may_have_run and '1' or '0')
end

-- Records the outcome of the execution with this fence. This is also allowed after its lease has expired, as long as the request
-- was not started again: the outcome is then known after all.
local function finish(fence, outcome, response)
    local row = redis.call('HMGET', key('r:' .. id), 's', 'n', 'c')
    if row[2] ~= fence then return { 'fenced' } end
    if row[1] == RESPONDED or row[1] == RESPONSE_DISCARDED then return { 'finished' } end
    if row[1] == OUTCOME_UNKNOWN then remove_from_ended(id, row[3]) end
    if outcome == 'not_executed' then
        redis.call('ZREM', key('running'), id)
        redis.call('DEL', key('r:' .. id))
        add_entries(row[3], -1)
    elseif outcome == 'responded' then
        set_ended(id, row[3], RESPONDED, response)
    else
        set_ended(id, row[3], OUTCOME_UNKNOWN)
    end
    return { 'finished' }
end

local function renew(fence)
    local row = redis.call('HMGET', key('r:' .. id), 's', 'n')
    if row[1] ~= RUNNING or row[2] ~= fence then return { 'fenced' } end
    redis.call('ZADD', key('running'), integer(now + lease), id)
    return { 'renewed' }
end

-- Records that calls which started before now may have run, even if they have no record.
local function mark_restored()
    redis.call('HSET', meta, 'forgotten', integer(now))
    return { 'finished' }
end

-- Adds a batch of the records of callers without an identity to `ended:0`, which release 2b7d8f3 does not write. Returns the
-- cursor of the next batch, or 0 at the end.
local function index_anonymous(cursor)
    local listed = redis.call('ZCARD', key('ended:0')) + redis.call('ZCARD', key('running'))
    if cursor == '0' and listed >= tonumber(redis.call('HGET', key('callers'), '0') or 0) then return { 'indexed', '0' } end
    local next_cursor, batch = unpack(redis.call('ZSCAN', key('ended'), cursor, 'COUNT', INDEXED_PER_BATCH))
    for index = 1, #batch, 2 do
        local record, ended = batch[index], batch[index + 1]
        if redis.call('HGET', key('r:' .. record), 'c') == '0' then redis.call('ZADD', key('ended:0'), ended, record) end
    end
    return { 'indexed', next_cursor }
end

if operation == 'claim' then return claim(ARGV[13], ARGV[14], ARGV[15], ARGV[16] == '1', ARGV[17], ARGV[18], ARGV[19], { unpack(ARGV, 20) }) end
if operation == 'finish' then return finish(ARGV[13], ARGV[14], ARGV[15]) end
if operation == 'renew' then return renew(ARGV[13]) end
if operation == 'restored' then return mark_restored() end
if operation == 'index' then return index_anonymous(ARGV[13]) end
if operation == 'open' then return { 'opened', redis.call('HGET', meta, 'secret') } end
return { 'unknown_operation' }
