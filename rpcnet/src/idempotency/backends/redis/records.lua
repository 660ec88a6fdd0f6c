-- Claims, finishes and renews the records of keyed calls in Redis. Redis runs a script atomically.
--
-- All keys start with the prefix in KEYS[1]:
--   meta          hash: secret, fence (the last one given out), entries (number of records), bytes (of all responses), clock
--                 (the latest time seen), forgotten (the latest end time of all removed records), version (of this
--                 format; 1 if it is missing), history, process, evictions and evicts (see `detect_loss`), lost_at and loss (the time
--                 and cause of the last loss of data), doubt_until (see `FAILOVER_DURATION`), window (of the last server that started),
--                 owner and cluster (see `claim_owner`).
--                 For `room`: stat_entries and stat_bytes (all results ever recorded), stat_discarded (the latest end time of
--                 all discarded responses), stat_largest (the caller with the most records, among those that still add some).
--                 stat_restored (the time of the last restore). entries_limit (see `check`)
--   r:<id>        hash, one per record: s (state), f (fingerprint), c (caller, 0 without an identity), n (fence), t (token of
--                 the claim), g (1 if it may have run before), e (end time), a (response), v (fingerprint of the decoded
--                 arguments; f if it is missing), w (window).
--                 Only releases 0.2.4 and 0.2.5 write j0, j1 and so on (the journal) and k (its rollback record), and only
--                 0.2.5 writes l (the times of losses at the journal's last write) and m (its length)
--   running       sorted set: running records by the time at which their lease expires
--   ended         sorted set: ended records by the end of their window; ended:<caller> has those of one caller. A record
--                 without `w` can have its end time as the score
--   answers:<caller> sorted set: records of a caller that have a response, by end time
--   keepers       sorted set: callers by the bytes of their responses
--   callers       hash: the number of records per caller
--   released      sorted set: the tokens of claims that their server has given up, by time
--   journals      sorted set: the records for whose steps release 0.2.5 reserves room, by the end of that reserve
-- All times are in milliseconds.
local prefix, operation = KEYS[1], ARGV[1]
local secret, test_time, window, lease = ARGV[2], ARGV[3], tonumber(ARGV[4]), tonumber(ARGV[5])
local entries_max, caller_entries_max = tonumber(ARGV[6]), tonumber(ARGV[7])
local bytes_max, caller_bytes_max = tonumber(ARGV[8]), tonumber(ARGV[9])
local response_bytes_max, best_effort = tonumber(ARGV[10]), ARGV[11] == '1'
local id, is_lossless = ARGV[12], ARGV[#ARGV - 2] == '1'
local caller_entries_min, replicas = tonumber(ARGV[#ARGV - 1]), tonumber(ARGV[#ARGV])

local FORMAT_VERSION = '1'
local EXPIRED_PER_CLAIM_MAX = 16
local EXPIRED_PER_CHECK_MAX = 256
local OPEN_PERCENT = 80
local DEFAULT_WINDOW = 300000
-- Longer than TCP tries to deliver the last bytes of a closed connection.
local RELEASED_DURATION = 900000
-- After a promotion, the former primary accepts writes until it is demoted, which takes Sentinel about 10 s. They are all lost.
local FAILOVER_DURATION = 15000
local INDEXED_PER_BATCH = 1000
local RUNNING, RESPONDED, RESPONSE_DISCARDED, OUTCOME_UNKNOWN = '0', '1', '2', '3'

local function key(name) return prefix .. ':' .. name end
local meta = key('meta')

-- Without this, Lua writes large numbers with an exponent. Formatting is slow, and the operations of a batch have the same times.
local formatted = {}
local function integer(number)
    formatted[number] = formatted[number] or string.format('%.0f', number)
    return formatted[number]
end

local function time()
    if test_time ~= '' then return tonumber(test_time) end
    local parts = redis.call('TIME')
    return tonumber(parts[1]) * 1000 + math.floor(tonumber(parts[2]) / 1000)
end

local header = redis.call('HMGET', meta, 'secret', 'entries', 'bytes', 'clock', 'forgotten', 'version', 'doubt_until',
    'fence', 'stat_largest', 'stat_entries', 'stat_bytes')
-- Each operation checks the version before its first write, because another server can raise it at any time.
if header[6] and header[6] ~= FORMAT_VERSION then return { 'unknown_version', header[6], FORMAT_VERSION } end
-- If the clock of Redis is set back, time stands still.
local now = math.max(time(), tonumber(header[4]) or 0)
if header[1] and header[1] ~= secret and operation ~= 'open' then return { 'secret_mismatch', header[1] } end

local function lease_left() return tonumber(redis.call('ZSCORE', key('running'), id) or 0) - now end

local function read(fingerprint, value_fingerprint)
    local row = redis.call('HMGET', key('r:' .. id), 's', 'f', 'v', 'a')
    if not row[1] then return { 'missing' } end
    if row[2] ~= fingerprint and (row[3] or row[2]) ~= value_fingerprint then return { 'arguments_mismatch' } end
    if row[1] == RESPONDED then return { 'responded', row[4] } end
    if row[1] == RESPONSE_DISCARDED then return { 'response_discarded' } end
    if row[1] == RUNNING and lease_left() > 0 then return { 'in_flight', integer(lease_left()) } end
    return { 'outcome_unknown' }
end

-- Returns the fields of the entries of a journal, in order. After a loss, some can be missing.
local function journal_fields(record)
    local fields, index = {}, 0
    local length = tonumber(redis.call('HGET', key('r:' .. record), 'm')) or 0
    while true do
        if redis.call('HGET', key('r:' .. record), 'j' .. index) then
            table.insert(fields, 'j' .. index)
        elseif index >= length then
            return fields
        end
        index = index + 1
    end
end

-- All other operations write.
if operation == 'read' then return read(ARGV[13], ARGV[14]) end
if operation == 'read_owner' then return { 'owner', redis.call('HGET', meta, 'owner') } end
if operation == 'read_cluster' then return { 'owner', redis.call('HGET', meta, 'cluster') } end

-- Returns an empty text if a service does not allow the command in scripts.
local function info(section)
    local text = redis.pcall('INFO', section)
    return type(text) == 'string' and text or ''
end

-- Without this check, the server would find out only after it has written and waited.
if replicas > 0 then
    local replication = info('replication')
    local _, online = string.gsub(replication, 'state=online', '')
    if replication ~= '' and online < replicas then
        return redis.error_reply('NOREPLICAS ' .. online .. ' replicas are online, but `RedisSettings::replicas` is ' .. replicas)
    end
end

-- Above `maxmemory`, Redis refuses a write that needs memory only if it is the first write of a script. The script then starts with
-- a deletion, and adds no record. It can still replay, finish and expire the existing ones.
local first_write = redis.pcall('HSET', meta, 'clock', integer(now), 'version', FORMAT_VERSION)
local is_out_of_memory = type(first_write) == 'table'
if is_out_of_memory then
    if not string.find(first_write.err, 'OOM') then return first_write end
    redis.call('HDEL', meta, 'clock')
    redis.call('HSET', meta, 'clock', integer(now), 'version', FORMAT_VERSION)
end

-- The operations change the totals in these variables, and `write_totals` stores them once.
local entries, bytes, forgotten = tonumber(header[2]) or 0, tonumber(header[3]) or 0, tonumber(header[5])
local last_fence, largest_caller, added_entries, added_bytes = tonumber(header[8]), header[9], tonumber(header[10]), tonumber(header[11])
local caller_entries, caller_bytes = {}, {}

local function entries_of(caller)
    if not caller then return 0 end
    caller_entries[caller] = caller_entries[caller] or tonumber(redis.call('HGET', key('callers'), caller)) or 0
    return caller_entries[caller]
end

local function bytes_of(caller)
    caller_bytes[caller] = caller_bytes[caller] or tonumber(redis.call('ZSCORE', key('keepers'), caller)) or 0
    return caller_bytes[caller]
end

local function write_caller_bytes()
    for caller, total in pairs(caller_bytes) do
        if total > 0 then redis.call('ZADD', key('keepers'), integer(total), caller) else redis.call('ZREM', key('keepers'), caller) end
    end
    caller_bytes = {}
end

-- Returns the caller with the most bytes of responses, and their number.
local function largest_keeper()
    write_caller_bytes()
    return unpack(redis.call('ZREVRANGE', key('keepers'), 0, 0, 'WITHSCORES'))
end

local function write_totals()
    local changes = largest_caller ~= header[9] and { 'stat_largest', largest_caller } or {}
    local function add_if_changed(field, number, stored)
        if number == tonumber(stored) then return end
        table.insert(changes, field)
        table.insert(changes, integer(number))
    end

    add_if_changed('entries', entries, header[2])
    add_if_changed('bytes', bytes, header[3])
    add_if_changed('forgotten', forgotten, header[5])
    add_if_changed('fence', last_fence, header[8])
    add_if_changed('stat_entries', added_entries, header[10])
    add_if_changed('stat_bytes', added_bytes, header[11])
    if #changes > 0 then redis.call('HSET', meta, unpack(changes)) end

    for caller, count in pairs(caller_entries) do
        if count > 0 then redis.call('HSET', key('callers'), caller, integer(count)) else redis.call('HDEL', key('callers'), caller) end
    end
    write_caller_bytes()
end

-- `forgotten` follows the clock until the end of a failover. It is never in the future, because replies contain its age.
if forgotten and forgotten < (tonumber(header[7]) or 0) then forgotten = math.min(now, tonumber(header[7])) end

-- Records that requests which started before now may have run, even if they have no record. The fences continue at the time, so
-- that they are greater than all earlier ones: Redis runs fewer than 1000 claims per millisecond.
local function forget_earlier_calls()
    forgotten, last_fence = now, math.max(last_fence or 0, now * 1000)
    redis.call('HSET', meta, 'forgotten', integer(now), 'fence', integer(last_fence))
end

local function record_loss(cause)
    forget_earlier_calls()
    redis.call('HSET', meta, 'lost_at', integer(now), 'loss', cause)
end

local function doubt_former_primary() redis.call('HSET', meta, 'doubt_until', integer(now + FAILOVER_DURATION)) end

-- Compares the state of Redis with that at the last check. Redis starts a new replication history at each start and each promotion,
-- which are the moments at which it can lose its last writes. Returns the history, if Redis shows it, and whether it began with a
-- promotion.
local function detect_loss()
    local replication = info('replication')
    local history = string.match(replication, 'master_replid:(%x+)') or ''
    local process = string.match(info('server'), 'run_id:(%x+)') or ''
    local is_promoted = string.find(replication, 'master_replid2:0*[1-9a-f]') ~= nil
    local evictions = string.match(info('stats'), 'evicted_keys:(%d+)') or ''
    local last = redis.call('HMGET', meta, 'history', 'evictions', 'evicts', 'process')

    -- The other policies evict only keys with a TTL, which the store does not set.
    local policy = string.match(info('memory'), 'maxmemory_policy:([%w-]+)')
    local evicts = policy ~= nil and policy ~= 'noeviction' and not string.find(policy, '^volatile')
    if evicts then redis.call('HSET', meta, 'evicts', 1) elseif last[3] then redis.call('HDEL', meta, 'evicts') end
    if last[1] == history and last[2] == evictions and last[4] == process then return history, is_promoted end

    -- A running primary also starts a history when it creates or frees its backlog, as for `redis-cli --rdb` or a first replica.
    local has_restarted = last[1] ~= history and (is_promoted or process == '' or last[4] ~= process)
    -- A store can lack the earlier state at the start of a server. Later, the data must be from before that start.
    local has_earlier_data = last[1] or (header[1] and operation ~= 'open')
    -- Redis can return with other settings than those that the server has checked at its start.
    local has_kept_writes = is_lossless and not string.find(info('persistence'), 'aof_enabled:0')

    if has_restarted and has_earlier_data and not has_kept_writes then
        record_loss('restart')
        if is_promoted then doubt_former_primary() end
    -- The count starts again with the process, so it does not show the last evictions before a restart.
    elseif last[1] and (has_restarted or last[2] ~= evictions) and (evicts or last[3] or not policy) then
        record_loss('eviction')
    end
    redis.call('HSET', meta, 'history', history, 'evictions', evictions, 'process', process)
    return history, is_promoted
end

-- Returns the time and the cause of a loss within the window, or two empty texts.
local function recent_loss()
    local loss = redis.call('HMGET', meta, 'lost_at', 'loss')
    if loss[1] and now - tonumber(loss[1]) < window then return loss[1], loss[2] end
    return '', ''
end

if not header[1] then
    -- The store is new, or Redis has lost it.
    redis.call('HSET', meta, 'secret', secret, 'entries', 0, 'bytes', 0)
    if operation == 'open' then forget_earlier_calls() else record_loss('empty') end

    -- The store can exist on a former primary, which had not replicated it yet.
    local _, is_promoted = detect_loss()
    if is_promoted and not is_lossless then doubt_former_primary() end
end

local function add_entries(caller, change)
    local count = math.max(entries_of(caller) + change, 0)
    entries, caller_entries[caller] = entries + change, count
    if change > 0 and count > entries_of(largest_caller) then largest_caller = caller end
end

local function add_response_bytes(caller, change)
    bytes, caller_bytes[caller] = math.max(bytes + change, 0), math.max(bytes_of(caller) + change, 0)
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

-- No call has this record, so the store has not forgotten anything.
local function delete_rollback_record(record)
    local row = redis.call('HMGET', key('r:' .. record), 'c', 'a')
    if not row[1] then return end

    if row[2] then delete_response(record, row[1], #row[2]) end
    remove_from_ended(record, row[1])
    redis.call('ZREM', key('running'), record)
    redis.call('DEL', key('r:' .. record))
    add_entries(row[1], -1)
end

-- A journal of an earlier release stays until its record has a response or expires: that release or an import can still need it.
local function delete_journal(record)
    local fields = journal_fields(record)
    if #fields == 0 then return end

    for _, field in ipairs(fields) do redis.call('HDEL', key('r:' .. record), field) end
    redis.call('HDEL', key('r:' .. record), 'l', 'm')

    -- The steps of a rerun can have used its reserve, and their records stay for a window.
    local rollback_record, is_rerun = unpack(redis.call('HMGET', key('r:' .. record), 'k', 'g'))
    if is_rerun ~= '1' then redis.call('ZREM', key('journals'), record) end
    if rollback_record then delete_rollback_record(rollback_record) end
end

local function delete_record(record)
    local row = redis.call('HMGET', key('r:' .. record), 's', 'c', 'e')
    if not row[2] then
        -- Redis has evicted the record. The totals of its caller are corrected when they reach their limits.
        entries = entries - 1
        return redis.call('ZREM', key('ended'), record)
    end

    if row[1] == RESPONDED then delete_response(record, row[2], redis.call('HSTRLEN', key('r:' .. record), 'a')) end
    delete_journal(record)
    remove_from_ended(record, row[2])
    redis.call('DEL', key('r:' .. record))
    add_entries(row[2], -1)
    forgotten = math.max(forgotten, tonumber(row[3]) or now)
end

-- Also corrects the totals, which are too high after an eviction. `caller` is nil if no caller has responses.
local function discard_oldest_response(caller)
    if not caller then
        bytes = 0
        return
    end

    local answers, total = key('answers:' .. caller), bytes_of(caller)
    local record, ended = unpack(redis.call('ZRANGE', answers, 0, 0, 'WITHSCORES'))
    if not record then return add_response_bytes(caller, -total) end

    -- The size of an evicted response is not known, so it counts with the average.
    local size = redis.call('HSTRLEN', key('r:' .. record), 'a')
    if size == 0 then return delete_response(record, caller, math.ceil(total / redis.call('ZCARD', answers))) end

    delete_response(record, caller, size)
    redis.call('HSET', key('r:' .. record), 's', RESPONSE_DISCARDED)
    redis.call('HSET', meta, 'stat_discarded', integer(math.max(ended, redis.call('HGET', meta, 'stat_discarded') or 0)))
end

-- Discards the oldest responses of this caller, then those of the caller with the most bytes, until the limits hold.
local function enforce_response_limits(caller)
    while bytes_of(caller) > caller_bytes_max do discard_oldest_response(caller) end
    while bytes > bytes_max do discard_oldest_response(largest_keeper()) end
end

local function set_expiry(record, caller, time)
    redis.call('ZADD', key('ended'), integer(time), record)
    redis.call('ZADD', key('ended:' .. caller), integer(time), record)
end

-- Returns the window of a record from its field `w`. A record of an earlier release can lack it, and then stays for the
-- default window too, unless it may be needed to make room.
local function window_of(stored)
    return tonumber(stored) or (entries < caller_entries_max / 2 and math.max(window, DEFAULT_WINDOW) or window)
end

local function set_ended(record, caller, stored_window, state, response)
    -- The first byte of a response is its kind.
    if response and #response - 1 > response_bytes_max then
        state, response = RESPONSE_DISCARDED, nil
    end
    redis.call('ZREM', key('running'), record)
    set_expiry(record, caller, now + window_of(stored_window))
    added_entries = (added_entries or 0) + 1
    if not response then return redis.call('HSET', key('r:' .. record), 's', state, 'e', integer(now)) end

    redis.call('HSET', key('r:' .. record), 's', state, 'e', integer(now), 'a', response)
    redis.call('ZADD', key('answers:' .. caller), integer(now), record)
    added_bytes = (added_bytes or 0) + #response
    add_response_bytes(caller, #response)
    enforce_response_limits(caller)
end

-- Returns the members of a sorted set up to a score. The time stands still during a batch, so it stops looking when it has seen all.
local is_exhausted = {}
local function due(set, score, count_max)
    if is_exhausted[set] then return {} end

    local members = redis.call('ZRANGEBYSCORE', key(set), '-inf', integer(score), 'LIMIT', '0', integer(count_max))
    is_exhausted[set] = #members < count_max
    return members
end

-- Returns the end of the window of an ended record, and its caller.
local function expiry_of(record)
    local row = redis.call('HMGET', key('r:' .. record), 'e', 'w', 'c')
    return row[1] and tonumber(row[1]) + window_of(row[2]) or 0, row[3]
end

-- Deletes records whose own window has passed, whatever the window of this server is. Returns whether it has deleted any.
local function expire_records(count_max)
    local before = entries
    for _, record in ipairs(due('ended', now, count_max)) do
        local expiry, caller = expiry_of(record)
        if expiry > now then set_expiry(record, caller, expiry)
        -- A rollback record can have ended with its request in this loop.
        elseif caller or redis.call('ZSCORE', key('ended'), record) then delete_record(record) end
    end
    return entries < before
end

-- Marks requests with an expired lease as unknown.
local function expire_leases()
    for _, record in ipairs(due('running', now, EXPIRED_PER_CLAIM_MAX)) do
        local caller, stored_window = unpack(redis.call('HMGET', key('r:' .. record), 'c', 'w'))
        if caller then
            set_ended(record, caller, stored_window, OUTCOME_UNKNOWN)
        else
            redis.call('ZREM', key('running'), record)
            delete_record(record)
        end
    end
end

local function evict_oldest(ended_set, caller_limit_reached)
    local oldest = redis.call('ZRANGE', ended_set, 0, 0)[1]
    local time_left = oldest and expiry_of(oldest) - now or 0
    if oldest and (best_effort or time_left <= 0) then
        delete_record(oldest)
        return nil
    end
    return { 'full', integer(math.max(time_left, 1)), caller_limit_reached }
end

-- Returns the number of records that a caller with `count` of them may have: see `CacheLimits::caller_entries_max`. A fixed share has
-- equal bounds.
local function share_of(count)
    local left = entries_max - math.max(entries - count, 0)
    return math.max(math.min(math.floor(left * OPEN_PERCENT / 100), caller_entries_max), caller_entries_min)
end

-- Returns the number of records of a caller. At the limit, first corrects it: `ended:<caller>` can list records that Redis has
-- evicted, or that release 0.1 has removed.
local function count_records(caller)
    local count, ended_set = entries_of(caller), key('ended:' .. caller)
    if count < share_of(count) then return count end

    local oldest = redis.call('ZRANGE', ended_set, 0, 0)[1]
    while oldest and not redis.call('HGET', key('r:' .. oldest), 'e') do
        redis.call('ZREM', ended_set, oldest)
        oldest = redis.call('ZRANGE', ended_set, 0, 0)[1]
    end

    local listed = redis.call('ZCARD', ended_set) + redis.call('ZCARD', key('running'))
    if listed < count then caller_entries[caller] = listed end
    return math.min(count, listed)
end

local function has_used_share(caller)
    local count = caller and caller_entries_max < entries_max and count_records(caller) or 0
    return count > 0 and count >= share_of(count)
end

-- Returns nil if there is room for another record. See `CacheLimits::eviction_for`.
local function make_room(caller)
    local is_automatic = caller_entries_min < caller_entries_max
    if has_used_share(caller) then return evict_oldest(key(is_automatic and not best_effort and 'ended' or 'ended:' .. caller), '1') end
    if entries < entries_max then return nil end

    local largest = is_automatic and best_effort and largest_caller
    return evict_oldest(key(has_used_share(largest) and 'ended:' .. largest or 'ended'), '0')
end

-- The last element is the time span for which the records are complete.
local function run_reply(fence, is_rerun) return { 'run', fence, is_rerun, integer(now - forgotten) } end

local function fingerprint_fields(fingerprint, value_fingerprint)
    if value_fingerprint == fingerprint then return 'f', fingerprint end
    return 'f', fingerprint, 'v', value_fingerprint
end

-- The further arguments are further fields of the record.
local function set_running(caller, token, is_rerun, ...)
    last_fence = (last_fence or 0) + 1
    local fence = integer(last_fence)
    redis.call('HSET', key('r:' .. id), 's', RUNNING, 'c', caller, 'n', fence, 't', token, 'g', is_rerun, 'w', integer(window), ...)
    redis.call('ZADD', key('running'), integer(now + lease), id)
    return run_reply(fence, is_rerun)
end

-- The set is empty unless a connection has failed recently, and no batch adds to it.
local released_count
local function is_released(token)
    released_count = released_count or redis.call('ZCARD', key('released'))
    return released_count > 0 and redis.call('ZSCORE', key('released'), token)
end

-- `rerun` is 0 if a request with an unknown outcome must not run, 1 if it may, and 2 if it may run only without a record.
-- For a retry, `first_attempt` is its age, which lacks the time that the command was in transit, or `@` and its time by this clock.
-- The further arguments are the ids that release 0.1 can have given to the record.
local function claim(caller, fingerprint, first_attempt, rerun, token, former_fingerprint, value_fingerprint, ...)
    -- The command was delayed, and its server no longer waits for the reply.
    if is_released(token) then return { 'released' } end

    -- A limited number of each is enough: a claim adds at most one record, so the backlog still shrinks.
    expire_leases()
    local has_freed_memory = expire_records(EXPIRED_PER_CLAIM_MAX)

    local row = redis.call('HMGET', key('r:' .. id), 's', 'f', 'c', 'n', 't', 'g', 'v', 'w')
    local state = row[1]
    if state then
        local is_former = row[2] == former_fingerprint
        if row[2] ~= fingerprint and (row[7] or row[2]) ~= value_fingerprint and not is_former then return { 'arguments_mismatch' } end
        if state == RUNNING then
            -- The same token: the response to the first claim was lost, and the server tries again.
            -- The lease starts again, because the server first renews it after a third of its duration.
            if lease_left() > 0 and row[5] == token then
                redis.call('ZADD', key('running'), integer(now + lease), id)
                return run_reply(row[4], row[6])
            end
            if lease_left() > 0 then return { 'in_flight', integer(lease_left()) } end
            set_ended(id, row[3], row[8], OUTCOME_UNKNOWN)
            state = OUTCOME_UNKNOWN
        end
        if state == RESPONDED then return { 'responded', redis.call('HGET', key('r:' .. id), 'a') } end
        if state == RESPONSE_DISCARDED then return { 'response_discarded' } end
        if rerun ~= '1' then return { 'outcome_unknown' } end
        remove_from_ended(id, row[3])
        -- Otherwise the record keeps the fingerprint of the first call, so that a retry with its bytes still matches.
        if is_former then return set_running(row[3], token, '1', fingerprint_fields(fingerprint, value_fingerprint)) end
        return set_running(row[3], token, '1')
    end
    for index, former_id in ipairs({ ... }) do
        local former = redis.call('HMGET', key('r:' .. former_id), 's', 'a')
        if former[1] then return { 'former_record', former[2] or '', integer(index - 1) } end
    end

    local age, sent_at = tonumber(first_attempt), tonumber(string.match(first_attempt, '^@(.+)') or '')
    if first_attempt ~= '' then detect_loss() end
    local may_have_run = first_attempt ~= '' and (sent_at or now - age) <= forgotten
    if may_have_run and rerun == '0' then return { 'maybe_forgotten', recent_loss() } end
    if age and rerun == '0' then return { 'needs_time', integer(now) } end

    if is_out_of_memory then return { 'out_of_memory', has_freed_memory and '1' or '0' } end

    local full = make_room(caller)
    if full then return full end
    add_entries(caller, 1)
    return set_running(caller, token, may_have_run and '1' or '0', fingerprint_fields(fingerprint, value_fingerprint))
end

-- Records the outcome of the execution with this fence. This is also allowed after its lease has expired, as long as the request
-- was not started again: the outcome is then known after all.
local function finish(fence, outcome, response)
    local row = redis.call('HMGET', key('r:' .. id), 's', 'n', 'c', 'w', 'j0')
    if row[2] ~= fence then return { 'fenced' } end
    if row[1] == RESPONDED or row[1] == RESPONSE_DISCARDED then return { 'finished' } end
    if row[1] == OUTCOME_UNKNOWN then remove_from_ended(id, row[3]) end
    if outcome == 'not_executed' then
        redis.call('ZREM', key('running'), id)
        redis.call('DEL', key('r:' .. id))
        add_entries(row[3], -1)
    elseif outcome == 'responded' then
        if row[5] then delete_journal(id) end
        set_ended(id, row[3], row[4], RESPONDED, response)
    else
        set_ended(id, row[3], row[4], OUTCOME_UNKNOWN)
    end
    return { 'finished' }
end

-- Also revives a lease that has expired, as long as the request was not started again.
local function renew(fence)
    local row = redis.call('HMGET', key('r:' .. id), 's', 'n', 'c')
    if row[2] ~= fence then return { 'fenced' } end
    if row[1] == RESPONDED or row[1] == RESPONSE_DISCARDED then return { 'finished' } end
    if row[1] == OUTCOME_UNKNOWN then
        remove_from_ended(id, row[3])
        redis.call('HSET', key('r:' .. id), 's', RUNNING)
    end
    redis.call('ZADD', key('running'), integer(now + lease), id)
    return { 'renewed' }
end

-- Undoes a claim whose server has not run the request. The claim itself can still arrive later.
local function release(token)
    redis.call('ZADD', key('released'), integer(now), token)

    local row = redis.call('HMGET', key('r:' .. id), 't', 'n', 'g')
    if row[1] ~= token then return { 'finished' } end
    return finish(row[2], row[3] == '1' and 'unknown' or 'not_executed')
end

local function mark_restored()
    forget_earlier_calls()
    redis.call('HSET', meta, 'stat_restored', integer(now))
    return { 'finished' }
end

-- Records a loss that no server has seen yet, before and after an export. Unlike `check`, it removes no record.
local function note_loss()
    detect_loss()
    return { 'finished' }
end

local function open()
    local shows_history = detect_loss() ~= ''
    local previous_window = redis.call('HGET', meta, 'window') or ''
    redis.call('HSET', meta, 'window', integer(window))
    return { 'opened', redis.call('HGET', meta, 'secret'), shows_history and '1' or '0', previous_window, recent_loss() }
end

-- Up to release 0.2.5, each server that starts writes its name to `cluster`. The records of a store without an owner belong to that one.
local function claim_owner(name, is_stated)
    local owner, last_cluster = unpack(redis.call('HMGET', meta, 'owner', 'cluster'))
    if owner then return { 'owner', owner } end
    if last_cluster and last_cluster ~= name and is_stated ~= '1' then return { 'owner', last_cluster } end

    redis.call('HSET', meta, 'owner', name)
    return { 'owner', name }
end

-- Returns the most records of one caller and all added ones, the same for bytes, and the age of the response that is discarded next.
local function room()
    local keeper, kept = largest_keeper()
    local oldest = keeper and redis.call('ZRANGE', key('answers:' .. keeper), 0, 0, 'WITHSCORES')[2]
    return integer(entries_of(largest_caller)), integer(added_entries or 0), integer(kept or 0), integer(added_bytes or 0),
        oldest and integer(now - oldest) or ''
end

-- Does the work that needs no call, and returns the state of the store.
local function check(history_of_server, claimed_owner)
    -- If Redis has lost the owner, the next cluster that starts would get the store of a running one.
    if claimed_owner ~= '' then claim_owner(claimed_owner, '1') end

    local history, is_promoted = detect_loss()
    -- This server may have written to the former primary until now, however long ago the promotion was.
    local has_changed = history_of_server ~= '' and history_of_server ~= history
    if is_promoted and has_changed and not is_lossless then mark_restored() end
    local has_freed_memory = expire_records(EXPIRED_PER_CHECK_MAX)

    -- The total is wrong if Redis has evicted `meta` or one of the sets.
    entries = redis.call('ZCARD', key('ended')) + redis.call('ZCARD', key('running'))

    for _, token in ipairs(due('released', now - RELEASED_DURATION, EXPIRED_PER_CHECK_MAX)) do
        redis.call('ZREM', key('released'), token)
    end
    for _, record in ipairs(due('journals', now, EXPIRED_PER_CHECK_MAX)) do redis.call('ZREM', key('journals'), record) end

    if is_out_of_memory then return { 'out_of_memory', has_freed_memory and '1' or '0' } end
    -- Release 0.2.5 sets this limit for its steps above `maxmemory`.
    redis.call('HDEL', meta, 'entries_limit')

    local lost_at, cause = recent_loss()
    local can_evict = redis.call('HGET', meta, 'evicts') and not string.find(info('memory'), '\nmaxmemory:0\r')
    local complete_for = integer(now - math.max(forgotten, redis.call('HGET', meta, 'stat_discarded') or 0))
    return { 'checked', integer(entries), integer(bytes), complete_for, lost_at, cause, history, can_evict and '1' or '0', room() }
end

-- Adds a batch of the records of callers without an identity to `ended:0`, which the data of release 0.1 lacks. Returns the
-- cursor of the next batch, or 0 at the end.
local function index_anonymous(cursor)
    local listed = redis.call('ZCARD', key('ended:0')) + redis.call('ZCARD', key('running'))
    if cursor == '0' and listed >= entries_of('0') then return { 'indexed', '0' } end
    local next_cursor, batch = unpack(redis.call('ZSCAN', key('ended'), cursor, 'COUNT', INDEXED_PER_BATCH))
    for index = 1, #batch, 2 do
        local record, ended = batch[index], batch[index + 1]
        if redis.call('HGET', key('r:' .. record), 'c') == '0' then redis.call('ZADD', key('ended:0'), ended, record) end
    end
    return { 'indexed', next_cursor }
end

local operations = {
    claim = claim, finish = finish, renew = renew, release = release, check = check, claim_owner = claim_owner,
    restored = mark_restored, index = index_anonymous, open = open, note_loss = note_loss,
}

-- Runs several claims and finishes. Each has its name, its record, the number of its arguments, and those. An error fails only its own
-- operation.
function operations.batch(...)
    local arguments, at, replies = { ... }, 1, { 'batch' }
    while at < #arguments do
        local last = at + 2 + tonumber(arguments[at + 2])
        operation, id = arguments[at], arguments[at + 1]

        local has_succeeded, reply = pcall(operations[operation], unpack(arguments, at + 3, last))
        table.insert(replies, has_succeeded and reply or 'failed')
        at = last + 1
    end
    return replies
end

if not operations[operation] then return { 'unknown_operation' } end

-- Redis keeps the writes of a script that fails, so the totals must cover them too.
local has_succeeded, reply = pcall(operations[operation], unpack(ARGV, 13, #ARGV - 3))
write_totals()
if not has_succeeded then error(reply, 0) end
return reply
