// Converts between TypeScript values and the data of `json.ts`, and checks their types.

import { parse, stringify } from "./json.js";

type Convert = (value: unknown) => unknown;
type Direction = "encode" | "decode";

export interface Codec {
  encode: Convert;
  decode: Convert;
  /** Whether `decode` keeps all of this data. A union prefers such a variant. */
  isLossless?: (data: unknown) => boolean;
}

export type Member = [name: string, codec: Codec, presence?: "optional"];

/** A value does not have the expected type. */
export class Mismatch extends TypeError {}

function mismatch(expected: string, value: unknown): never {
  throw new Mismatch(`expected ${expected}, got ${value === null ? "null" : typeof value}`);
}

function at(place: string | number, convert: Convert, value: unknown): unknown {
  try {
    return convert(value);
  } catch (error) {
    throw error instanceof Mismatch ? new Mismatch(`${JSON.stringify(place)}: ${error.message}`) : error;
  }
}

function both(convert: (value: unknown, direction: Direction) => unknown): Codec {
  return { encode: (value) => convert(value, "encode"), decode: (data) => convert(data, "decode") };
}

function isObject(value: unknown): value is object {
  return Object.prototype.toString.call(value) === "[object Object]";
}

function entries(value: unknown): [string, unknown][] {
  return isObject(value) ? Object.entries(value) : mismatch("an object", value);
}

function isSafe(data: unknown): boolean {
  return typeof data === "bigint" && Number.isSafeInteger(Number(data));
}

export const unit = both((value) => (value === null ? null : mismatch("null", value)));
export const boolean = both((value) => (typeof value === "boolean" ? value : mismatch("a boolean", value)));
export const text = both((value) => (typeof value === "string" ? value : mismatch("a string", value)));
export const bigint = both((value) => (typeof value === "bigint" ? value : mismatch("a bigint", value)));

export const integer: Codec = {
  encode: (value) => (Number.isSafeInteger(value) ? BigInt(Number(value)) : mismatch("an integer", value)),
  decode: (data) => (isSafe(data) ? Number(data) : mismatch("an integer", data)),
};

export const number: Codec = {
  encode(value) {
    if (typeof value !== "number") return mismatch("a number", value);
    return Number.isFinite(value) ? value : String(value);
  },
  decode(data) {
    const isName = data === "NaN" || data === "Infinity" || data === "-Infinity";
    const isNumber = typeof data === "number" || typeof data === "bigint";
    return isName || isNumber ? Number(data) : mismatch("a number", data);
  },
  isLossless: (data) => typeof data !== "bigint",
};

export const binary: Codec = {
  encode(value) {
    if (!(value instanceof Uint8Array)) return mismatch("a Uint8Array", value);

    // The number of arguments of a function is limited.
    let characters = "";
    for (let start = 0; start < value.length; start += 8192) {
      characters += String.fromCharCode(...value.subarray(start, start + 8192));
    }
    return btoa(characters);
  },
  decode(data) {
    const isBase64 = typeof data === "string" && data.length % 4 === 0 && /^[A-Za-z0-9+/]*={0,2}$/.test(data);
    if (!isBase64) return mismatch("base64", data);

    const characters = atob(data);
    return new Uint8Array(characters.length).map((_, index) => characters.charCodeAt(index));
  },
};

/** Any JSON. An integer is a `bigint` only if a `number` cannot hold it. */
export const unknown: Codec = both((value, direction) => {
  if (Array.isArray(value)) return array(unknown)[direction](value);
  if (isObject(value)) return dictionary(text, unknown)[direction](value);
  if (direction === "decode") return isSafe(value) ? Number(value) : value;
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) return integer.encode(value);

  const isJson = value === null || Number.isFinite(value) || ["string", "boolean", "bigint"].includes(typeof value);
  return isJson ? value : mismatch("JSON", value);
});

export function literal(...allowed: string[]): Codec {
  return both((value) => (allowed.includes(value as string) ? value : mismatch(stringify(allowed), value)));
}

/** Refers to a codec that may be defined later. */
export function lazy(codec: () => Codec): Codec {
  return {
    ...both((value, direction) => codec()[direction](value)),
    isLossless: (data) => codec().isLossless?.(data) ?? true,
  };
}

export function nullable(content: Codec): Codec {
  return { ...content, ...both((value, direction) => (value === null ? null : content[direction](value))) };
}

export function array(item: Codec): Codec {
  return both((items, direction) => {
    if (!Array.isArray(items)) return mismatch("an array", items);
    return Array.from(items, (value, index) => at(index, item[direction], value));
  });
}

export function sequence(...elements: Codec[]): Codec {
  return both((items, direction) => {
    if (!Array.isArray(items) || items.length !== elements.length) {
      return mismatch(`an array of ${elements.length} elements`, items);
    }
    return elements.map((element, index) => at(index, element[direction], items[index]));
  });
}

/** A map with strings as keys, as an object. */
export function dictionary(keys: Codec, values: Codec): Codec {
  return both((object, direction) => {
    const given = entries(object).filter(([, value]) => value !== undefined);
    return Object.fromEntries(given.map(([k, v]) => [keys[direction](k), at(k, values[direction], v)]));
  });
}

/** A map with other keys, as a `Map`. In JSON, a key that is not a string is its JSON text. */
export function mapping(keys: Codec, values: Codec): Codec {
  const fromText = (name: unknown): unknown => {
    try {
      return parse(String(name));
    } catch {
      return mismatch("a valid key", name);
    }
  };
  const decodeKey = union(keys, { ...keys, decode: (name) => keys.decode(fromText(name)) }).decode;

  return {
    encode(map) {
      if (!(map instanceof Map)) return mismatch("a Map", map);

      const members = Array.from(map, ([key, value]) => {
        const data = at("key", keys.encode, key);
        const name = typeof data === "string" ? data : stringify(data);
        return [name, at(name, values.encode, value)];
      });
      return Object.fromEntries(members);
    },
    decode: (data) => new Map(entries(data).map(([k, v]) => [at(k, decodeKey, k), at(k, values.decode, v)])),
  };
}

export function union(...variants: Codec[]): Codec {
  return both((value, direction) => {
    const rank = (variant: Codec) => Number(direction === "decode" && variant.isLossless?.(value) === false);
    const problems = [];

    for (const variant of [...variants].sort((a, b) => rank(a) - rank(b))) {
      try {
        return variant[direction](value);
      } catch (error) {
        if (!(error instanceof Mismatch)) throw error;
        problems.push(error.message.slice(0, 200));
      }
    }
    throw new Mismatch(`no variant matches (${problems.join("; ")})`);
  });
}

/** An object. Without `rest`, an unknown member is an error in a request, and ignored in a response. */
export function record(members: Member[], rest?: Codec): Codec {
  const names = new Set(members.map(([name]) => name));

  // `Map` and `Object.fromEntries` treat `__proto__` like any other name.
  const codec = both((object, direction) => {
    const given = new Map(entries(object).filter(([, value]) => value !== undefined));
    const others = [...given].filter(([name]) => !names.has(name));
    if (others[0] && !rest && direction === "encode") {
      throw new Mismatch(`unknown member ${stringify(others[0][0])}, expected ${stringify([...names])}`);
    }

    const absent = direction === "decode" ? null : undefined;
    const known = members
      .filter(([name, , presence]) => given.has(name) || !presence)
      .map(([name, member]) => [name, at(name, member[direction], given.has(name) ? given.get(name) : absent)]);
    const further = rest ? others.map(([name, value]) => [name, at(name, rest[direction], value)]) : [];
    return Object.fromEntries([...known, ...further]);
  });

  const isLossless = (data: unknown) => isObject(data) && Object.keys(data).every((name) => names.has(name));
  return rest ? codec : { ...codec, isLossless };
}
