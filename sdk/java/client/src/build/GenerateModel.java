import static java.util.stream.Collectors.joining;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;
import javax.lang.model.SourceVersion;
import org.yaml.snakeyaml.LoaderOptions;
import org.yaml.snakeyaml.Yaml;

/**
 * Writes the package holdfast.model from the OpenAPI document. Maven runs it in every build.
 *
 * <p>An object becomes a record with a builder, a union a sealed interface, and a named enum an
 * enum. The query parameters of an operation become a record too. Only the schemas that a shop's
 * operations reach are written. CONTRIBUTING.md has the rules that the document follows.
 */
public final class GenerateModel {
  private static final Set<String> TAGS = Set.of("orders", "queues", "skus");
  private static final Set<String> OTHER_OPERATIONS = Set.of("createQuote", "readFeed");
  private static final List<String> OTHER_SCHEMAS = List.of("Version");

  /** In these objects, an absent time is ignored and null means "no time". */
  private static final Set<String> PATCHES = Set.of("UpdateSku", "SkuItem", "ExpectedSettings");

  private static final Map<String, String> PRIMITIVES =
      Map.of("Long", "long", "Integer", "int", "Boolean", "boolean", "Double", "double");

  private static final String HEADER =
      """
      // Generated from api/openapi.yaml by GenerateModel.java. Do not edit.
      package holdfast.model;

      import com.fasterxml.jackson.annotation.*;
      import java.time.Instant;
      import java.util.*;

      """;

  private record Field(String wireName, String boxed, boolean required, String doc) {
    String name() {
      String name = Pattern.compile("_(.)").matcher(wireName).replaceAll(m -> upper(m.group(1)));
      return SourceVersion.isKeyword(name) ? "is" + capitalize(name) : name;
    }

    boolean isPrimitive() {
      return required && PRIMITIVES.containsKey(boxed);
    }

    String type() {
      return isPrimitive() ? PRIMITIVES.get(boxed) : boxed;
    }

    String component() {
      // A missing number must fail the decoding, and not become 0.
      String property = isPrimitive() ? "value = \"%s\", required = true" : "\"%s\"";
      return "\n    @JsonProperty(%s) %s %s"
          .formatted(property.formatted(wireName), type(), name());
    }
  }

  private final ObjectMapper mapper = new ObjectMapper();
  private final JsonNode document;
  private final Map<String, JsonNode> schemas = new TreeMap<>();
  private final Map<String, List<Field>> records = new TreeMap<>();
  private final Map<String, List<String>> unions = new TreeMap<>();

  private GenerateModel(Path contract) throws IOException {
    var options = new LoaderOptions();
    options.setMaxAliasesForCollections(Integer.MAX_VALUE);
    document = mapper.valueToTree(new Yaml(options).load(Files.readString(contract)));
  }

  /** Takes the path of the document and the directory of the package. */
  public static void main(String[] args) throws IOException {
    var generator = new GenerateModel(Path.of(args[0]));
    generator.document.get("paths").forEach(path -> path.forEach(generator::addOperation));
    for (String name : OTHER_SCHEMAS) {
      generator.add(name, generator.document.at("/components/schemas/" + name));
    }
    generator.write(Files.createDirectories(Path.of(args[1])));
  }

  private void addOperation(JsonNode operation) {
    String id = operation.path("operationId").asText();
    boolean forShops =
        TAGS.contains(operation.at("/tags/0").asText()) || OTHER_OPERATIONS.contains(id);
    // The client builds batches by itself, from the bodies of single calls.
    if (!forShops || id.equals("placeBatch")) {
      return;
    }
    addContent(operation.path("requestBody"));
    operation.path("responses").forEach(this::addContent);

    ObjectNode query = mapper.createObjectNode();
    query.put("description", operation.path("summary").asText() + ": the parameters of the query.");
    query.put("additionalProperties", false);
    for (JsonNode reference : operation.path("parameters")) {
      JsonNode parameter = resolve(reference);
      String name = parameter.get("name").asText();
      // if_id is a part of RequestOptions.
      if (parameter.get("in").asText().equals("query") && !name.equals("if_id")) {
        ObjectNode schema = parameter.get("schema").deepCopy();
        schema.put("description", parameter.path("description").asText());
        query.withObjectProperty("properties").set(name, schema);
        if (parameter.path("required").asBoolean()) {
          query.withArrayProperty("required").add(name);
        }
      }
    }
    if (query.has("properties")) {
      add(capitalize(id) + "Params", query);
    }
  }

  private void addContent(JsonNode message) {
    resolve(message).path("content").forEach(content -> typeOf(content.get("schema")));
  }

  /** Adds a named type and all types that it uses. */
  private String add(String name, JsonNode schema) {
    if (schemas.putIfAbsent(name, schema) != null) {
      return name;
    }
    if (schema.has("oneOf") || schema.has("anyOf")) {
      unions.put(name, variantsOf(schema));
    } else if (!schema.has("enum")) {
      records.put(name, fieldsOf(name, schema));
    }
    return name;
  }

  private List<String> variantsOf(JsonNode union) {
    return union
        .get(union.has("oneOf") ? "oneOf" : "anyOf")
        .valueStream()
        .map(this::typeOf)
        .toList();
  }

  private List<Field> fieldsOf(String owner, JsonNode schema) {
    var fields = new ArrayList<Field>();
    schema.path("allOf").forEach(part -> fields.addAll(fieldsOf(owner, resolve(part))));
    List<String> required = texts(schema.path("required"));
    for (var property : schema.path("properties").properties()) {
      JsonNode value = property.getValue();
      JsonNode resolved = resolve(value);
      boolean nullable = resolved.path("type").isArray();
      String type = typeOf(value);
      String doc = docOf(value.has("description") ? value : resolved);
      if (type.equals("String") && value.has("enum")) {
        doc += " One of: " + String.join(", ", texts(value.get("enum"))) + ".";
      }
      if (PATCHES.contains(owner) && nullable && type.equals("Instant")) {
        type = "TimeChange";
        doc = "Ignored if it is not set.";
      }
      fields.add(
          new Field(
              property.getKey(), type, required.contains(property.getKey()) && !nullable, doc));
    }
    return fields;
  }

  private String typeOf(JsonNode schema) {
    if (schema.has("$ref")) {
      return namedType(lastSegment(schema.get("$ref")), resolve(schema));
    }
    if (schema.has("anyOf")) {
      return add(String.join("Or", variantsOf(schema)), schema);
    }
    JsonNode type = schema.path("type");
    String format = schema.path("format").asText();
    return switch ((type.isArray() ? type.get(0) : type).asText()) {
      case "string" -> format.equals("date-time") ? "Instant" : "String";
      case "integer" -> format.equals("int64") ? "Long" : "Integer";
      case "number" -> "Double";
      case "boolean" -> "Boolean";
      case "array" -> "List<" + typeOf(schema.required("items")) + ">";
      case "object" -> "Map<String, " + typeOf(schema.required("additionalProperties")) + ">";
      default -> throw new IllegalArgumentException("No Java type for the schema " + schema);
    };
  }

  private String namedType(String name, JsonNode schema) {
    boolean isEnum = schema.at("/enum/0").isTextual();
    boolean isObject = schema.path("type").asText("object").equals("object");
    if (!isEnum && !isObject) {
      return typeOf(schema);
    }
    add(name, schema);
    // A code stays a string, so that a shop can log and show a code that a later release adds.
    return name.equals("ProblemCode") ? "String" : name;
  }

  /** Keeps unchanged files, so that Maven does not compile them again. */
  private void write(Path directory) throws IOException {
    for (File file : directory.toFile().listFiles()) {
      if (!schemas.containsKey(file.getName().replace(".java", ""))) {
        Files.delete(file.toPath());
      }
    }
    for (String name : schemas.keySet()) {
      Path file = directory.resolve(name + ".java");
      String source = HEADER + javadoc(name) + declaration(name);
      if (!Files.exists(file) || !Files.readString(file).equals(source)) {
        Files.writeString(file, source);
      }
    }
  }

  private String javadoc(String name) {
    String doc = docOf(schemas.get(name));
    var text = new StringBuilder("/**\n * ");
    text.append(doc.isEmpty() ? "The API's {@code " + name + "}." : doc).append("\n *\n");
    for (Field field : records.getOrDefault(name, List.of())) {
      String presence = field.required() ? "Always present." : "May be null.";
      text.append(" * @param %s %s %s\n".formatted(field.name(), field.doc(), presence));
    }
    return text + " */\n";
  }

  private String declaration(String name) {
    if (records.containsKey(name)) {
      return recordOf(name, records.get(name));
    }
    if (unions.containsKey(name)) {
      return unionOf(name, unions.get(name));
    }
    List<String> values = texts(schemas.get(name).get("enum"));
    return name.equals("ProblemCode") ? constantsOf(name, values) : enumOf(name, values);
  }

  private String recordOf(String name, List<Field> fields) {
    String parents =
        unions.keySet().stream()
            .filter(union -> unions.get(union).contains(name))
            .collect(joining(", "));
    return """
    @JsonInclude(JsonInclude.Include.NON_NULL)
    @JsonTypeInfo(use = JsonTypeInfo.Id.NONE)
    public record %1$s(%2$s)%3$s {

      /** Prefer {@link #builder}, because later releases may add components. */
      public %1$s {
    %4$s  }

      /** Returns an empty builder. */
      public static Builder builder() {
        return new Builder();
      }

      /** Returns a builder with the values of this record. */
      public Builder toBuilder() {
        Builder builder = new Builder();
    %5$s    return builder;
      }

      /** Omits the absent fields. */
      @Override
      public String toString() {
        var joiner = new StringJoiner(", ", "%1$s[", "]");
    %6$s    return joiner.toString();
      }

    %7$s}
    """
        .formatted(
            name,
            join(fields, ",", Field::component),
            parents.isEmpty() ? "" : " implements " + parents,
            join(fields, "", GenerateModel::defensiveCopy),
            join(fields, "", f -> "    builder.%1$s = %1$s;\n".formatted(f.name())),
            join(fields, "", GenerateModel::printIfPresent),
            builderOf(name, fields).indent(2));
  }

  private static String printIfPresent(Field field) {
    String condition = field.isPrimitive() ? "" : "if (%s != null) ".formatted(field.name());
    return "    %1$sjoiner.add(\"%2$s=\" + %2$s);\n".formatted(condition, field.name());
  }

  private static String defensiveCopy(Field field) {
    String copy =
        switch (field.type().split("<")[0]) {
          case "List" -> "    %1$s = %1$s == null ? null : List.copyOf(%1$s);\n";
          case "Map" ->
              "    %1$s = %1$s == null ? null : Collections.unmodifiableMap(new"
                  + " LinkedHashMap<>(%1$s));\n";
          default -> "";
        };
    return copy.formatted(field.name());
  }

  /** The builder of a response requires no field, so that a shop's tests can make one easily. */
  private String builderOf(String name, List<Field> fields) {
    boolean isRequest = schemas.get(name).path("additionalProperties").isBoolean();
    List<Field> required = fields.stream().filter(f -> isRequest && f.required()).toList();
    String check =
        """
            if (%2$s == null) {
              throw new IllegalStateException("%1$s needs %2$s. Set it before build().");
            }
        """;
    return """
    /** A builder of {@link %1$s}. */
    public static final class Builder {
    %2$s
      private Builder() {}

    %3$s  /** Returns the record. */
      public %1$s build() {
    %4$s    return new %1$s(%5$s);
      }
    }
    """
        .formatted(
            name,
            join(
                fields,
                "",
                f -> "  private %s %s;\n".formatted(isRequest ? f.boxed() : f.type(), f.name())),
            join(fields, "", f -> settersOf(name, f)),
            join(required, "", f -> check.formatted(name, f.name())),
            join(fields, ", ", Field::name));
  }

  private static String settersOf(String owner, Field field) {
    String name = field.name();
    String type = field.type();
    String doc =
        "Sets {@code %s}%s. %s"
            .formatted(
                field.wireName(), field.required() ? ", which is required" : "", field.doc());
    UnaryOperator<String> taking = parameter -> "%1$s(%2$s %1$s)".formatted(name, parameter);
    if (type.equals("TimeChange") && owner.equals("ExpectedSettings")) {
      // opensAt(sku.opensAt()) must remain a condition if the SKU has no such time.
      String value = "new TimeChange(" + name + ")";
      return setter(doc + " Null expects no time.", taking.apply("Instant"), name, value);
    }
    if (type.equals("TimeChange")) {
      return setter(
              doc,
              taking.apply("Instant"),
              name,
              "%1$s == null ? null : new TimeChange(%1$s)".formatted(name))
          + setter(
              "Sends null, which means no time.",
              "clear" + capitalize(name) + "()",
              name,
              "new TimeChange(null)");
    }
    if (owner.equals("ListOrdersParams") && type.equals("String") && !name.equals("cursor")) {
      // A filter that is null by mistake would list the orders of all users.
      String checked =
          "Objects.requireNonNull(%1$s, \"%1$s is null. To match all orders, do not set it.\")";
      return setter(doc, taking.apply(type), name, checked.formatted(name));
    }
    String setters = setter(doc, taking.apply(type), name, name);
    if (type.equals("Long")) {
      // Java does not convert an int to a Long.
      setters += setter(doc, taking.apply("long"), name, name);
    } else if (type.startsWith("List<")) {
      setters +=
          setter(
              doc,
              taking.apply(type.replaceAll("List<(.*)>", "$1...")),
              name,
              "List.of(" + name + ")");
    }
    return setters;
  }

  private static String setter(String doc, String signature, String field, String value) {
    return """
      /** %s */
      public Builder %s {
        this.%s = %s;
        return this;
      }

    """
        .formatted(doc.strip(), signature, field, value);
  }

  private String unionOf(String name, List<String> variants) {
    var common = new ArrayList<>(records.get(variants.get(0)));
    for (String variant : variants) {
      List<String> components = records.get(variant).stream().map(Field::component).toList();
      common.removeIf(field -> !components.contains(field.component()));
    }
    String members =
        join(
            common,
            "\n",
            f ->
                "  /** Returns {@code %s}. */\n  %s %s();\n"
                    .formatted(f.wireName(), f.type(), f.name()));
    String template =
        """
        @JsonTypeInfo(%s)
        @JsonSubTypes({%s})
        public sealed interface %s permits %s {
        %s}
        """;
    String permits = String.join(", ", variants);
    JsonNode discriminator = schemas.get(name).get("discriminator");
    if (discriminator == null) {
      String info =
          "use = JsonTypeInfo.Id.DEDUCTION, defaultImpl = %s.class"
              .formatted(variants.get(variants.size() - 1));
      return template.formatted(
          info,
          join(variants, ",", "\n  @JsonSubTypes.Type(%s.class)"::formatted),
          name,
          permits,
          members);
    }
    String info =
        """
        use = JsonTypeInfo.Id.NAME, include = JsonTypeInfo.As.EXISTING_PROPERTY,
            property = %s, visible = true, defaultImpl = %s.Unrecognized.class\
        """
            .formatted(discriminator.get("propertyName"), name);
    String subtype = "\n  @JsonSubTypes.Type(name = \"%s\", value = %s.class)";
    String subtypes =
        join(
            discriminator.get("mapping").properties(),
            ",",
            entry -> subtype.formatted(entry.getKey(), lastSegment(entry.getValue())));
    members +=
        """

          /** A variant that a later release of Holdfast has added. */
          @JsonInclude(JsonInclude.Include.NON_NULL)
          record Unrecognized(%s) implements %s {}
        """
            .formatted(join(common, ",", Field::component), name);
    return template.formatted(
        info, subtypes, name, permits + ", " + name + ".Unrecognized", members);
  }

  private static String enumOf(String name, List<String> values) {
    return """
    public enum %1$s {
    %2$s  /** A value that a later release of Holdfast has added. */
      UNRECOGNIZED("unrecognized");

      private final String value;

      %1$s(String value) {
        this.value = value;
      }

      /** Returns the constant for a value of the API, or {@link #UNRECOGNIZED}. */
      @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
      public static %1$s of(String value) {
        return switch (value) {
    %3$s      default -> UNRECOGNIZED;
        };
      }

      /** Returns the value in the API. */
      @JsonValue
      public String value() {
        return value;
      }
    }
    """
        .formatted(
            name,
            join(values, "", v -> "  %s(\"%s\"),\n".formatted(upper(v), v)),
            join(values, "", v -> "      case \"%s\" -> %s;\n".formatted(v, upper(v))));
  }

  private static String constantsOf(String name, List<String> values) {
    String constant = "  public static final String %s = \"%s\";\n";
    return """
    public final class %1$s {
    %2$s
      private %1$s() {}
    }
    """
        .formatted(name, join(values, "", v -> constant.formatted(upper(v), v)));
  }

  private JsonNode resolve(JsonNode node) {
    return node.has("$ref") ? document.requiredAt(node.get("$ref").asText().substring(1)) : node;
  }

  private static String docOf(JsonNode schema) {
    String text = schema.path("description").asText().strip().replaceAll("\\s+", " ");
    return Pattern.compile("[&<>@*\\\\]")
        .matcher(text)
        .replaceAll(special -> "&#" + special.group().codePointAt(0) + ";")
        .replaceAll("`(.*?)`", "<code>$1</code>");
  }

  private static <T> String join(Collection<T> items, String separator, Function<T, String> text) {
    return items.stream().map(text).collect(joining(separator));
  }

  private static List<String> texts(JsonNode array) {
    return array.valueStream().map(JsonNode::asText).toList();
  }

  private static String lastSegment(JsonNode reference) {
    return reference.asText().replaceAll(".*/", "");
  }

  private static String upper(String text) {
    return text.toUpperCase(Locale.ROOT);
  }

  private static String capitalize(String text) {
    return upper(text.substring(0, 1)) + text.substring(1);
  }
}
