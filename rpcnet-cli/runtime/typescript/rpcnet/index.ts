// The runtime of the clients: their channel, options and errors.

export type { KeyedOptions, Method, Options } from "./call.js";
export { Channel, type ClientOptions } from "./channel.js";
export { type Executed, MethodError, OutcomeUnknown, RpcError } from "./errors.js";
