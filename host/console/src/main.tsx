import { render } from "preact";
import { App } from "./app";
import { identify } from "./model/session";

void identify();
render(<App />, document.getElementById("app")!);
