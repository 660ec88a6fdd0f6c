// The runtime of the clients: their channel, options and errors.

export { type KeyedOptions, type Method, type Options, type StatusOptions, startOf, statusOf } from "./call.js";
export { Channel, type ClientOptions } from "./channel.js";
export { type Executed, MethodError, OutcomeUnknown, RpcError } from "./errors.js";
export type { RequestStatus } from "./status.js";
