// JSON in which each integer is a `bigint`, and each other number is a `number`.

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?/g;

export function parse(text: string): unknown {
  // `JSON.parse` would round the numbers, so it gets their positions in a list instead.
  const numbers: (bigint | number)[] = [];
  const indexed = text.replace(STRING_OR_NUMBER, (token) => {
    if (token.startsWith('"')) return token;
    return ` ${numbers.push(/[.eE]/.test(token) ? Number(token) : BigInt(token)) - 1} `;
  });

  return JSON.parse(indexed, (_, value) => (typeof value === "number" ? numbers[value] : value));
}

export function stringify(data: unknown): string {
  if (typeof data === "bigint") return String(data);
  if (typeof data === "number") return Object.is(data, -0) ? "-0.0" : String(data).replace(/^-?\d+$/, "$&.0");
  if (Array.isArray(data)) return `[${data.map(stringify).join(",")}]`;
  if (typeof data !== "object" || data === null) return JSON.stringify(data);

  const members = Object.entries(data).map(([name, value]) => `${JSON.stringify(name)}:${stringify(value)}`);
  return `{${members.join(",")}}`;
}
