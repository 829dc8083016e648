/** Labelled fields. */

import type { ComponentChildren } from "preact";
import { useId } from "preact/hooks";
import type { Parent } from "./parts";

interface Field<T> {
  label: string;
  value: T;
  onChange: (value: T) => void;
  hint?: ComponentChildren;
}

export function Form({ onSubmit, inline, children }: Parent & { onSubmit: () => void; inline?: boolean }) {
  const submit = (event: Event): void => {
    event.preventDefault();
    onSubmit();
  };
  // A held Enter would submit again, or confirm the dialog that it has just opened.
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.repeat && event.key === "Enter" && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault();
  };
  return (
    <form class={inline ? "row inline" : "form"} onSubmit={submit} onKeyDown={onKeyDown}>
      {children}
    </form>
  );
}

type Control = (ids: { id: string; "aria-describedby": string }) => ComponentChildren;

export function Labelled({ label, hint, children }: { label: string; hint?: ComponentChildren; children: Control }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({ id, "aria-describedby": `${id}-hint` })}
      {hint && (
        <small id={`${id}-hint`} class="muted">
          {hint}
        </small>
      )}
    </div>
  );
}

interface InputProps extends Field<string> {
  placeholder?: string;
  required?: boolean;
  readOnly?: boolean;
  /** Makes it a text area. */
  rows?: number;
}

export function Input({ label, hint, onChange, rows, ...rest }: InputProps) {
  const onInput = (event: Event): void => onChange((event.currentTarget as HTMLInputElement).value);
  const shared = { ...rest, onInput, spellcheck: false, autocomplete: "off", autocapitalize: "off" } as const;
  return (
    <Labelled label={label} hint={hint}>
      {(ids) => (rows ? <textarea {...ids} {...shared} rows={rows} /> : <input type="text" {...ids} {...shared} />)}
    </Labelled>
  );
}

/** Each option is a value and its text. */
export function Select({ label, hint, value, onChange, options }: Field<string> & { options: [string, string][] }) {
  return (
    <Labelled label={label} hint={hint}>
      {(ids) => (
        <select {...ids} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
          {options.map(([option, text]) => (
            <option key={option} value={option}>
              {text}
            </option>
          ))}
        </select>
      )}
    </Labelled>
  );
}

export const optionsOf = (names: string[]): [string, string][] => names.map((name) => [name, name]);

export function Check({ label, value, onChange }: Field<boolean>) {
  return (
    <label class="check">
      <input type="checkbox" checked={value} onChange={(event) => onChange(event.currentTarget.checked)} />
      {label}
    </label>
  );
}
